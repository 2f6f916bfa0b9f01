package cli

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"

	"mp/coordinator/server"
	"mp/run/checkpoint/s3"
	"mp/run/job"
	"mp/worker/packs"
)

// OpenDatasetStore opens s3://BUCKET/PREFIX, the object storage to which `mp data push` uploads
// packs.
func OpenDatasetStore(e *Env, location string) (packs.FolderStore, error) {
	if !strings.HasPrefix(location, "s3://") {
		return nil, fmt.Errorf("%w: invalid dataset location %q: expected s3://BUCKET/PREFIX", job.ErrConfig, location)
	}
	e.WarnOfMissingProfile(location)
	store, err := server.OpenStore(e.Lookup, location)
	if err != nil {
		return nil, err
	}
	return store.(*s3.Store), nil
}

// WarnOfMissingProfile reports an AWS_PROFILE that is ignored when location is opened.
func (e *Env) WarnOfMissingProfile(location string) {
	if !strings.HasPrefix(location, "s3://") {
		return
	}
	if profile := s3.FindIgnoredProfile(); profile != "" {
		fmt.Fprintf(e.Stderr, "warning: AWS_PROFILE %q does not exist: using only the other AWS_* variables\n", profile)
	}
}

// CacheOptions configure the local cache of downloaded datasets.
type CacheOptions struct {
	Dir  string
	Size float64 // in GB; 0 means no limit
}

// CacheHelp is the usage text of --cache.
const CacheHelp = "cache directory for downloaded datasets; default: mp/images in the user's cache directory"

// Bytes validates the size limit and returns it in bytes.
func (o CacheOptions) Bytes() (int64, error) {
	if !(o.Size >= 0 && o.Size < 1e9) {
		return 0, fmt.Errorf("%w: --cache-size %g: must be a size in gigabytes, or 0 for no limit", job.ErrConfig, o.Size)
	}
	return int64(math.Ceil(o.Size * 1e9)), nil
}

// Open returns the cache in Dir or, if Dir is empty, in the user's cache directory.
func (o CacheOptions) Open() (*packs.Cache, error) {
	limit, err := o.Bytes()
	if err != nil {
		return nil, err
	}
	c := &packs.Cache{Dir: o.Dir, Limit: limit}
	if c.Dir == "" {
		cache, err := os.UserCacheDir()
		if err != nil {
			return nil, fmt.Errorf("%w: cannot determine the user's cache directory: set --cache", job.ErrConfig)
		}
		c.Dir = filepath.Join(cache, "mp", "images")
	}
	return c, nil
}
