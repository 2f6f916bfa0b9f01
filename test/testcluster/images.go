package testcluster

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing/fstest"

	"mp/data"
	"mp/data/pack"
	"mp/data/synth"
	"mp/test/testjob"
)

// trainImages in batches of 12 are four updates an epoch, the last of a batch that is not full.
const trainImages = 44

// images is a folder of painted images with their packs, made once.
var images = sync.OnceValues(func() (fs.FS, error) {
	dir, err := os.MkdirTemp("", "testcluster")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if err := testjob.WriteImages(context.Background(), synth.Config{Dir: dir, Classes: 4, Train: trainImages, Val: 24, Seed: 1}); err != nil {
		return nil, err
	}
	files := fstest.MapFS{}
	err = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		name, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		content, err := os.ReadFile(path)
		files[filepath.ToSlash(name)] = &fstest.MapFile{Data: content, Mode: 0o644}
		return err
	})
	return files, err
})

// paint makes the images that every worker trains on.
func (k *Cluster) paint() {
	k.t.Helper()
	all, err := images()
	if err != nil {
		k.t.Fatal(err)
	}
	dir := filepath.Join(k.dir, "images")
	if err := os.CopyFS(dir, all); err != nil {
		k.t.Fatal(err)
	}
	open := func(split data.Split) *pack.Pack {
		p, err := pack.Open(pack.Path(dir, split))
		if err != nil {
			k.t.Fatal(err)
		}
		k.t.Cleanup(func() { p.Close() })
		return p
	}
	k.train, k.val = open(data.Train), open(data.Val)
}
