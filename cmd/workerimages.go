package cmd

import (
	"context"
	"fmt"
	"math"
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

func (o cacheOptions) bytes() (int64, error) {
	if !(o.size >= 0 && o.size < 1e9) {
		return 0, fmt.Errorf("%w: --cache-size %g: must be a size in gigabytes, or 0 for no limit", job.ErrConfig, o.size)
	}
	return int64(math.Ceil(o.size * 1e9)), nil
}

// open finds the folder.
func (o cacheOptions) open() (*packs.Cache, error) {
	limit, err := o.bytes()
	if err != nil {
		return nil, err
	}
	c := &packs.Cache{Dir: o.dir, Limit: limit}
	if c.Dir == "" {
		cache, err := os.UserCacheDir()
		if err != nil {
			return nil, fmt.Errorf("%w: cannot determine the user's cache directory: set --cache", job.ErrConfig)
		}
		c.Dir = filepath.Join(cache, "mp", "images")
	}
	return c, nil
}

// storedImages downloads the dataset from the store that --data names. release must follow once the packs are closed.
func (o workerOptions) storedImages(ctx context.Context, e *cli.Env, c *worker.ClusterConfig) (train, val *pack.Pack, release func(), err error) {
	cache, err := o.cache.open()
	if err != nil {
		return nil, nil, nil, err
	}
	store, err := imageStore(e, o.data)
	if err != nil {
		return nil, nil, nil, err
	}
	stored, err := packs.OpenStored(ctx, store)
	if err != nil {
		return nil, nil, nil, fmt.Errorf("dataset at %s: %w", o.data, err)
	}
	if c.Catalog == nil { // for another download, if this one gets damaged
		c.Catalog = &packs.Catalog{Store: store, Name: o.data}
	}
	report, end := cli.Follow("fetch images", e.ByteProgress)
	folder, release, err := worker.FetchStored(ctx, *c, packs.Config{Stored: stored, Cache: cache, Progress: report})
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
