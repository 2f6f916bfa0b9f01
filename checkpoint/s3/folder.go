package s3

import (
	"context"
	"path"
	"strings"

	"github.com/minio/minio-go/v7"
)

// ListFolder returns the names of the folders and objects directly in dir, without listing what is below them. objects maps each name to its
// ETag, which changes with the content.
func (s *Store) ListFolder(ctx context.Context, dir string) (folders []string, objects map[string]string, err error) {
	ctx, cancel := context.WithCancel(ctx) // ends the listing after an error
	defer cancel()
	prefix := strings.TrimPrefix(path.Clean(s.object(dir))+"/", "./")
	objects = map[string]string{}
	for o := range s.client.Client.ListObjects(ctx, s.cfg.Bucket, minio.ListObjectsOptions{Prefix: prefix}) {
		if o.Err != nil {
			return nil, nil, s.say("list", dir, o.Err)
		}
		switch name, isFolder := strings.CutSuffix(strings.TrimPrefix(o.Key, prefix), "/"); {
		case name == "" || name == "." || name == "..": // a marker of dir itself, or a key that no path leads to
		case isFolder:
			folders = append(folders, name)
		default:
			objects[name] = o.ETag
		}
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, s.say("list", dir, err)
	}
	return folders, objects, nil
}
