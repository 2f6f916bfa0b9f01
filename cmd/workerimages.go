package cmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"mp/cmd/cli"
	"mp/data/pack"
	"mp/job"
	"mp/worker"
	"mp/worker/packs"
)

// cacheOptions say where images go that come from elsewhere.
type cacheOptions struct {
	dir  string
	size float64 // GB; 0: no limit
}

const cacheHelp = "cache directory for downloaded datasets; default: mp/images in the user's cache directory"

// open finds the folder.
func (o cacheOptions) open() (*packs.Cache, error) {
	c := &packs.Cache{Dir: o.dir, Limit: int64(o.size * 1e9)}
	if o.size < 0 {
		return nil, fmt.Errorf("%w: --cache-size %g: must be a size in gigabytes, or 0 for no limit", job.ErrConfig, o.size)
	}
	if c.Dir == "" {
		cache, err := os.UserCacheDir()
		if err != nil {
			return nil, fmt.Errorf("%w: cannot determine the user's cache directory: set --cache", job.ErrConfig)
		}
		c.Dir = filepath.Join(cache, "mp", "images")
	}
	return c, nil
}

// othersImages takes the images from the cluster, or from the store that --data names. release must follow once the packs are closed.
func (o workerOptions) othersImages(ctx context.Context, e *cli.Env, c worker.ClusterConfig) (train, val *pack.Pack, release func(), err error) {
	cache, err := o.cache.open()
	if err != nil {
		return nil, nil, nil, err
	}
	var stored *packs.Stored
	if o.data != "" {
		store, err := imageStore(e, o.data)
		if err != nil {
			return nil, nil, nil, err
		}
		if stored, err = packs.OpenStored(ctx, store); err != nil {
			return nil, nil, nil, fmt.Errorf("dataset at %s: %w", o.data, err)
		}
	}
	report, end := cli.Follow("fetch images", e.ByteProgress)
	folder, release, err := worker.FetchImages(ctx, c, packs.Config{Stored: stored, Cache: cache, Progress: report})
	end()
	if err != nil {
		return nil, nil, nil, err
	}
	if train, val, err = cli.OpenBoth(ctx, e, folder, o.packs); err != nil {
		release()
		return nil, nil, nil, err
	}
	return train, val, release, nil
}
