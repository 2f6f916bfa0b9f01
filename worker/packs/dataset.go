package packs

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"mp/data"
	"mp/data/pack"
	"mp/protocol/mppb"
)

// openedDataset is a job's packs, of which it owns those that were opened from the cache.
type openedDataset struct {
	pack.Dataset
	closers []func()
}

// Describe returns a dataset's content hashes and sizes, or nil if it has no training pack.
func Describe(d pack.Dataset) *mppb.Dataset {
	if d.Train == nil {
		return nil
	}
	m := &mppb.Dataset{
		TrainSha256: fmt.Sprintf("%x", d.Train.Hash()), ValSha256: fmt.Sprintf("%x", d.Val.Hash()),
		TrainImages: uint32(d.Train.Len()), ValImages: uint32(d.Val.Len()), Classes: uint32(len(d.Train.Classes())),
		Directory: filepath.Dir(d.Train.Path()), LeftOut: uint32(len(d.Train.Skipped())),
	}
	if d.Extra != nil {
		m.ExtraSha256 = fmt.Sprintf("%x", d.Extra.Hash())
		m.ExtraImages = uint32(d.Extra.Len())
	}
	return m
}

func (d *openedDataset) close() {
	for _, f := range slices.Backward(d.closers) {
		f()
	}
}

// datasetID returns a string that identifies a job's dataset. It is empty if the job uses the
// worker's default dataset (its --data).
func datasetID(m *mppb.Dataset) string {
	return m.GetTrainSha256() + m.GetValSha256() + m.GetExtraSha256()
}

var errNotCached = errors.New("not in the cache")

// openDataset takes each pack of a job's dataset from local, the worker's default dataset, or from
// the cache. If c.Peers is set, it downloads or builds the missing ones; otherwise it returns
// errNotCached.
func (c Config) openDataset(ctx context.Context, local pack.Dataset, need *mppb.Need) (*openedDataset, error) {
	d := &openedDataset{}
	m := need.Data
	type packTarget struct {
		to    **pack.Pack
		split data.Split
		hash  string
	}
	if datasetID(m) == "" {
		defaultDataset := pack.Dataset{Train: local.Train, Val: local.Val}
		switch {
		case local.Train != nil && findCorruption(local) == nil:
			return &openedDataset{Dataset: defaultDataset}, nil
		case local.Train != nil:
			// Replace the corrupt local packs by hash, because the peers' default dataset may differ.
			m = Describe(defaultDataset)
		case c.Peers == nil:
			return nil, errNotCached
		case c.Source != nil:
			return nil, c.Source.Unreadable
		}
	}
	cacheEntries := [][]packTarget{{{&d.Train, data.Train, m.GetTrainSha256()}, {&d.Val, data.Val, m.GetValSha256()}}}
	if m.GetExtraSha256() != "" { // Extra data has its own cache entry, because it is large and shared between datasets.
		cacheEntries = append(cacheEntries, []packTarget{{&d.Extra, data.Train, m.ExtraSha256}})
	}
	for _, targets := range cacheEntries {
		if targets[0].to == &d.Extra {
			c.Source = nil // extra data does not come from the local image folder
		}
		c.WantedHashes = Hashes{}
		for _, s := range targets {
			hash, _ := hex.DecodeString(s.hash)
			request := &mppb.PackRequest{Split: string(s.split), Sha256: hash}
			// A temporary Server is used only to look up a local pack by hash.
			if *s.to = NewServer(local.Packs()...).findOpen(request); *s.to == nil {
				c.WantedHashes[s.split] = hash
			}
		}
		if len(c.WantedHashes) == 0 {
			continue
		}
		opened, err := c.openWanted(ctx, d, need)
		if err != nil {
			d.close()
			return nil, err
		}
		for _, s := range targets {
			if *s.to == nil {
				*s.to = opened[s.split]
			}
		}
	}
	return d, nil
}

// openWanted opens the packs of c.WantedHashes, obtaining them first if they are not cached. d
// takes ownership of them.
func (c Config) openWanted(ctx context.Context, d *openedDataset, need *mppb.Need) (map[data.Split]*pack.Pack, error) {
	// name is that of the cache entry. Pinning an entry protects it from eviction.
	want := c.WantedHashes
	name := c.Cache.chooseEntry(c.WantedHashes)
	folder := filepath.Join(c.Cache.Dir, name)
	if name == "" {
		c.WantedHashes = nil
	} else if release, err := c.Cache.pin(name); err == nil {
		if opened := openAll(folder, want, d, release); opened != nil {
			return opened, nil
		}
	}
	if c.Peers == nil {
		return nil, errNotCached
	}
	folder, release, err := c.obtain(ctx, need)
	if err != nil {
		return nil, err
	}
	if opened := openAll(folder, want, d, release); opened != nil {
		return opened, nil
	}
	return nil, fmt.Errorf("the packs in %s were removed or damaged after their download", folder)
}

// obtain puts the packs of c.WantedHashes into the cache and returns their directory, which is not
// evicted until release is called. It tries the cheapest method first: existing packs in the local
// image folder (c.Source), then a download, then packing that folder's images.
func (c Config) obtain(ctx context.Context, need *mppb.Need) (folder string, release func(), err error) {
	if c.Source == nil {
		return Fetch(ctx, c)
	}
	d := deriveRequest{need, c.WantedHashes, c.Cache, c.onPackProgress}
	if folder, release, err = c.Source.derive(ctx, d, false); err == nil {
		return folder, release, nil
	}
	folder, release, fetchErr := Fetch(ctx, c)
	if !errors.Is(fetchErr, errNoSource) {
		return folder, release, fetchErr
	}
	if folder, release, err = c.Source.derive(ctx, d, true); err != nil {
		return "", nil, fmt.Errorf("%w, and %w", fetchErr, err)
	}
	return folder, release, nil
}

// openAll opens the wanted packs in folder and adds them and release to d's closers. If a pack is
// missing, it calls release and returns nil.
func openAll(folder string, want Hashes, d *openedDataset, release func()) map[data.Split]*pack.Pack {
	opened := map[data.Split]*pack.Pack{}
	set := openedDataset{closers: []func(){release}}
	for split, hash := range want {
		p := openMatching(folder, &mppb.PackRequest{Split: string(split), Sha256: hash})
		if p == nil {
			set.close()
			return nil
		}
		opened[split] = p
		set.closers = append(set.closers, func() { p.Close() })
	}
	d.closers = append(d.closers, set.close)
	return opened
}
