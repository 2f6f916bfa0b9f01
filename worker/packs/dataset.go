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

// Dataset is the open packs of a job. Extra may be nil.
type Dataset struct {
	Train, Val, Extra *pack.Pack
	closers           []func() // of what was opened from the cache
}

// Describe identifies the dataset by content; nil if there is none.
func (d *Dataset) Describe() *mppb.Dataset {
	if d.Train == nil {
		return nil
	}
	m := &mppb.Dataset{
		TrainSha256: fmt.Sprintf("%x", d.Train.Hash()), ValSha256: fmt.Sprintf("%x", d.Val.Hash()),
		TrainImages: uint32(d.Train.Len()), ValImages: uint32(d.Val.Len()), Classes: uint32(len(d.Train.Classes())),
		Directory: filepath.Dir(d.Train.Path()), LeftOut: uint32(len(d.Train.Skipped())),
	}
	if d.Extra != nil {
		m.ExtraSha256, m.ExtraImages = fmt.Sprintf("%x", d.Extra.Hash()), uint32(d.Extra.Len())
	}
	return m
}

func (d *Dataset) close() {
	for _, f := range slices.Backward(d.closers) {
		f()
	}
}

// packs returns those that are set.
func (d *Dataset) packs() []*pack.Pack {
	return slices.DeleteFunc([]*pack.Pack{d.Train, d.Val, d.Extra}, func(p *pack.Pack) bool { return p == nil })
}

// keyOfDataset identifies a job's dataset; empty: the job takes the worker's.
func keyOfDataset(m *mppb.Dataset) string {
	return m.GetTrainSha256() + m.GetValSha256() + m.GetExtraSha256()
}

var errNotCached = errors.New("not in the cache")

// open takes each pack of a dataset from local or the cache. Where c has Peers, it downloads or derives the others.
func (c Config) open(ctx context.Context, local Dataset, need *mppb.Need) (*Dataset, error) {
	d, m := &Dataset{}, need.Data
	type slot struct {
		to    **pack.Pack
		split data.Split
		hash  string
	}
	if keyOfDataset(m) == "" {
		if local.Train != nil && local.damage() == nil {
			return &Dataset{Train: local.Train, Val: local.Val}, nil
		} else if local.Train != nil { // the peers' own dataset may be another
			m = (&Dataset{Train: local.Train, Val: local.Val}).Describe()
		} else if c.Peers == nil {
			return nil, errNotCached
		} else if c.Source != nil {
			return nil, c.Source.Unreadable
		}
	}
	sets := [][]slot{{{&d.Train, data.Train, m.GetTrainSha256()}, {&d.Val, data.Val, m.GetValSha256()}}}
	if m.GetExtraSha256() != "" { // cached on its own: it is large, and used with several datasets
		sets = append(sets, []slot{{&d.Extra, data.Train, m.ExtraSha256}})
	}
	for _, set := range sets {
		if set[0].to == &d.Extra {
			c.Source = nil // it is not made of the same folder
		}
		c.Want = Hashes{}
		for _, s := range set {
			hash, _ := hex.DecodeString(s.hash)
			if *s.to = NewServer(local.Train, local.Val, local.Extra).find(&mppb.PackRequest{Split: string(s.split), Sha256: hash}); *s.to == nil {
				c.Want[s.split] = hash
			}
		}
		if len(c.Want) == 0 {
			continue
		}
		opened, err := c.openSet(ctx, d, need)
		if err != nil {
			d.close()
			return nil, err
		}
		for _, s := range set {
			if *s.to == nil {
				*s.to = opened[s.split]
			}
		}
	}
	return d, nil
}

// openSet opens the packs of c.Want, and leaves closing them to d.
func (c Config) openSet(ctx context.Context, d *Dataset, need *mppb.Need) (map[data.Split]*pack.Pack, error) {
	want, name := c.Want, nameOfSet(c.Want)
	folder := filepath.Join(c.Cache.Dir, name)
	if name == "" {
		c.Want = nil
	} else if release, err := c.Cache.use(name); err == nil {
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

// obtain puts the packs of c.Want into the cache in the cheapest way: those that exist beside the source's images, a download, or packing.
func (c Config) obtain(ctx context.Context, need *mppb.Need) (folder string, release func(), err error) {
	if c.Source == nil {
		return Fetch(ctx, c)
	}
	d := derivation{need, c.Want, c.Cache, c.packed}
	if folder, release, err = c.Source.derive(ctx, d, false); err == nil {
		return folder, release, nil
	}
	folder, release, unserved := Fetch(ctx, c)
	if !errors.Is(unserved, errNoSource) {
		return folder, release, unserved
	}
	if folder, release, err = c.Source.derive(ctx, d, true); err != nil {
		return "", nil, fmt.Errorf("%w, and %w", unserved, err)
	}
	return folder, release, nil
}

// openAll returns nil, and calls release, unless the folder has every pack.
func openAll(folder string, want Hashes, d *Dataset, release func()) map[data.Split]*pack.Pack {
	opened, set := map[data.Split]*pack.Pack{}, Dataset{closers: []func(){release}}
	for split, hash := range want {
		p := search(folder, &mppb.PackRequest{Split: string(split), Sha256: hash})
		if p == nil {
			set.close()
			return nil
		}
		opened[split], set.closers = p, append(set.closers, func() { p.Close() })
	}
	d.closers = append(d.closers, set.close)
	return opened
}
