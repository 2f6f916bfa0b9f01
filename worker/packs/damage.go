package packs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"mp/data/pack"
)

// errBadCopy is wrapped if a download does not match its checksums, because one of its sources has a damaged file.
var errBadCopy = errors.New("the copy that was downloaded is damaged")

// checked reports whether check has nothing left to do.
func (d *Dataset) checked() bool {
	return !slices.ContainsFunc(d.packs(), func(p *pack.Pack) bool { return !p.Checked() })
}

// check reads each pack once. Loaders check the images that they read, but class weights and balanced sampling depend on all labels.
func (d *Dataset) check(ctx context.Context) error {
	var failures []error
	for _, p := range d.packs() {
		if !p.Checked() {
			failures = append(failures, p.CheckAll(ctx))
		}
	}
	return errors.Join(failures...)
}

// damage returns the first that a check or a loader has found, or nil.
func (d *Dataset) damage() error {
	for _, p := range d.packs() {
		if err := p.Damage(); err != nil {
			return err
		}
	}
	return nil
}

// discardDamaged removes the files of d's damaged packs that are in the cache. Other workers that have them open notice the damage themselves.
func (c *Cache) discardDamaged(d *Dataset) {
	for _, p := range d.packs() {
		inCache := filepath.Dir(filepath.Dir(p.Path())) == filepath.Clean(c.Dir)
		if p.Damage() != nil && inCache && isAtPath(p) { // or another worker has replaced it
			_ = os.Remove(p.Path()) // a download overwrites it otherwise
		}
	}
}

// fetchFromEach downloads from one source at a time, after a download from all of them was damaged.
func (c Config) fetchFromEach(ctx context.Context) (folder string, release func(), err error) {
	peers, _ := c.Peers(ctx) // a store may do without them
	var damaged []string
	for _, p := range peers {
		alone := c
		alone.Peers, alone.Stored, alone.Catalog = only(p), nil, nil
		if c.Stored != nil {
			alone.Want = c.Stored.offer().hashes()
		}
		if folder, release, err = alone.fetch(ctx); errors.Is(err, errBadCopy) {
			damaged = append(damaged, p.Address)
		} else if !errors.Is(err, errNoSource) {
			return folder, release, err
		}
	}
	c.Peers = only()
	if folder, release, err = c.fetch(ctx); errors.Is(err, errNoSource) && len(damaged) > 0 {
		err = fmt.Errorf("%w, from %v; otherwise, %w", errBadCopy, damaged, err)
	}
	return folder, release, err
}

// only returns a Config.Peers with a fixed answer.
func only(peers ...Peer) func(context.Context) ([]Peer, error) {
	return func(context.Context) ([]Peer, error) { return peers, nil }
}
