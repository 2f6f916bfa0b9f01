package packs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"mp/data"
	"mp/data/pack"
	"mp/internal/atomicfile"
	"mp/internal/glob"
	"mp/protocol/mppb"
)

// Pauses before a dataset that a Source could not provide is packed again.
const (
	firstPackingPause = time.Minute
	lastPackingPause  = 16 * time.Minute
)

// packingFolder is in a cache entry while its packs are written.
const packingFolder = "packing"

// Source is a folder of images from which the packs of jobs are derived, each with its job's options. They go to a Cache, so the folder's own
// packs never change for a job. It is for one goroutine at a time.
type Source struct {
	Name    string   // for errors, such as "--data photos"
	Folders []string // where the folder's packs are stored
	// Open reads the folder with the options of a Need.packing.
	Open func(ctx context.Context, packing []byte) (pack.Packs, error)
	// Unreadable is why the folder has no packs for the jobs that name no dataset; nil: it has.
	Unreadable error

	replaced []*pack.Pack       // see KeepReplaced
	failures map[string]failure // by nameOfSet
}

type failure struct {
	err   error
	at    time.Time
	pause time.Duration
}

// derivation is a request for the packs of one job.
type derivation struct {
	need     *mppb.Need
	want     Hashes
	cache    *Cache
	progress func(done, total int) // in images; may be nil
}

// KeepReplaced calls update, and keeps the folder's packs that it replaces open until Close. `mp submit --upload=false` may have just written
// them with other options.
func (s *Source) KeepReplaced(update func()) {
	before := s.openExisting()
	update()
	for _, p := range before {
		if isAtPath(p) {
			p.Close()
		} else {
			s.replaced = append(s.replaced, p)
		}
	}
}

// Close closes what KeepReplaced kept.
func (s *Source) Close() { closeAll(s.replaced) }

func closeAll(all []*pack.Pack) {
	for _, p := range all {
		p.Close()
	}
}

// isAtPath reports whether a pack's path still leads to the file that it has open.
func isAtPath(p *pack.Pack) bool {
	opened, _ := p.File().Stat()
	now, err := os.Stat(p.Path())
	return err == nil && os.SameFile(opened, now)
}

func (s *Source) openExisting() (all []*pack.Pack) {
	for _, folder := range s.Folders {
		paths, _ := glob.In(folder, "*.pack") // an archive or a missing folder has none
		for _, path := range paths {
			if p, err := pack.Open(path); err == nil {
				all = append(all, p)
			}
		}
	}
	return all
}

// findExisting returns the wanted packs that the folder has and that are intact. Call done once they are no longer used.
func (s *Source) findExisting(ctx context.Context, want Hashes) (found map[data.Split]*pack.Pack, done func()) {
	all := s.openExisting()
	found = map[data.Split]*pack.Pack{}
	for _, p := range slices.Concat(all, s.replaced) {
		if hash := p.Hash(); found[p.Split()] == nil && bytes.Equal(want[p.Split()], hash[:]) && p.CheckAll(ctx) == nil {
			found[p.Split()] = p
		}
	}
	return found, func() { closeAll(all) }
}

// derive puts the wanted packs into the cache, and returns their folder as Fetch does. Without mayPack, it returns errNotCached unless all of
// them exist. After a failure, it returns the same error for a while.
func (s *Source) derive(ctx context.Context, d derivation, mayPack bool) (folder string, release func(), err error) {
	name := nameOfSet(d.want)
	maps.DeleteFunc(s.failures, func(_ string, f failure) bool { return time.Since(f.at) > 2*lastPackingPause })
	last := s.failures[name]
	if time.Since(last.at) < last.pause {
		return "", nil, last.err
	}
	existing, done := s.findExisting(ctx, d.want)
	defer done()
	if len(existing) < len(d.want) && !mayPack {
		return "", nil, errNotCached
	}
	if folder, release, err = d.cache.reserve(name, 0); err != nil {
		return "", nil, err
	}
	if err = s.fill(ctx, d, folder, existing); err == nil {
		return folder, release, nil
	}
	release()
	if files, _ := os.ReadDir(folder); len(files) == 1 || errors.Is(err, ErrTooLarge) { // only its lock; a partial download stays
		_ = d.cache.Remove(name) // unless another worker uses it
	}
	if ctx.Err() == nil {
		if s.failures == nil {
			s.failures = map[string]failure{}
		}
		err = fmt.Errorf("%s does not provide it: %w", s.Name, err)
		s.failures[name] = failure{err, time.Now(), min(max(2*last.pause, firstPackingPause), lastPackingPause)}
	}
	return "", nil, err
}

// fill completes a cache entry. The workers of a machine take turns, so only the first one packs.
func (s *Source) fill(ctx context.Context, d derivation, folder string, existing map[data.Split]*pack.Pack) error {
	unlock, err := atomicfile.LockDir(folder)
	for ; errors.Is(err, atomicfile.ErrBusy) && ctx.Err() == nil; unlock, err = atomicfile.LockDir(folder) {
		time.Sleep(100 * time.Millisecond)
	}
	if err != nil {
		return err
	}
	defer unlock()
	for _, split := range []data.Split{data.Val, data.Train} { // the small one shows first whether these are the job's images
		if d.want[split] == nil {
			continue
		}
		if p := search(folder, &mppb.PackRequest{Split: string(split), Sha256: d.want[split]}); p != nil {
			p.Close()
		} else if existing[split] != nil {
			err = adopt(existing[split], folder)
		} else {
			err = s.packSplit(ctx, d, split, folder)
		}
		if err != nil {
			return err
		}
	}
	return d.cache.fit(filepath.Base(folder))
}

// adopt links a pack into a cache entry, or copies it if its file has no name any more.
func adopt(p *pack.Pack, folder string) error {
	to := pack.PathOf(folder, p.Split(), p.Side())
	if from, err := filepath.Abs(p.Path()); err == nil && isAtPath(p) {
		_ = os.Remove(to) // a link to a pack that was replaced since
		if os.Symlink(from, to) == nil {
			return nil
		}
	}
	return atomicfile.Replace(to, 0o644, func(w io.Writer) error {
		_, err := io.Copy(w, io.NewSectionReader(p.File(), 0, p.Size()))
		return err
	})
}

// packSplit packs the images of a split into folder, if that gives the wanted hash.
func (s *Source) packSplit(ctx context.Context, d derivation, split data.Split, folder string) error {
	if len(d.need.Packing) == 0 {
		return errors.New("this version of the coordinator does not send a job's packing options")
	}
	packs, err := s.Open(ctx, d.need.Packing)
	if err != nil {
		return err
	}
	if packs.Root == nil {
		return fmt.Errorf("it has no such pack, and no images that can be read with the job's options: %w", packs.NoRoot)
	}
	entries, err := packs.Root.Entries(data.Train)
	if want := int(d.need.Data.TrainImages + d.need.Data.LeftOut); err == nil && len(entries) != want {
		err = fmt.Errorf("it has %d training images, and the job %d", len(entries), want)
	}
	if err != nil {
		return err
	}
	scratch := filepath.Join(folder, packingFolder)
	defer os.RemoveAll(scratch)
	packs.Folders, packs.Anew, packs.Tell, packs.Begin = []string{scratch}, true, nil, nil
	if d.progress != nil {
		packs.Begin = func(string) (func(done, total int), func()) { return d.progress, func() {} }
	}
	for {
		p, err := packs.Open(ctx, split)
		if err != nil {
			return err
		}
		hash, encoding := p.Hash(), p.Encoding()
		p.Close()
		switch {
		case bytes.Equal(hash[:], d.want[split]):
			return atomicfile.Rename(p.Path(), pack.PathOf(folder, split, p.Side()))
		case packs.Store == pack.StoreRaw || packs.Store == pack.StoreJPEG:
			return fmt.Errorf("its %s images differ from the job's", split)
		case encoding == pack.Pixels: // auto may have chosen otherwise on the machine that submitted the job
			packs.Store = pack.StoreJPEG
		default:
			packs.Store = pack.StoreRaw
		}
		if err := os.Remove(p.Path()); err != nil {
			return err
		}
	}
}
