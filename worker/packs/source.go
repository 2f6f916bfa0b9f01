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
	"time"

	"mp/data"
	"mp/data/pack"
	"mp/internal/atomicfile"
	"mp/internal/glob"
	"mp/internal/perm"
	"mp/protocol/mppb"
)

// Backoff before packing is retried for a dataset that a Source could not provide.
const (
	minPackingBackoff = time.Minute
	maxPackingBackoff = 16 * time.Minute
)

// packingFolder is the scratch directory in a cache entry where packs are written.
const packingFolder = "packing"

// Source is a local folder of images from which packs are derived: built with each job's packing
// options. The packs are stored in a Cache, so a job never changes the folder's own packs. It is
// not safe for concurrent use.
type Source struct {
	Name    string   // for errors, such as "--data photos"
	Folders []string // where the folder's packs are stored
	// Open reads the folder with a job's serialized packing options (mppb.Need.Packing). The result
	// builds packs from the folder's images, which are its Root.
	Open func(ctx context.Context, packing []byte) (pack.Packs, error)
	// Fallbacks read the folder with this process's options, as each release does. A job without DATA may
	// have its dataset from a worker of another release.
	Fallbacks []func(ctx context.Context) (pack.Packs, error)
	// Unreadable is the reason why the folder has no packs for jobs that specify no dataset, or nil
	// if it has them.
	Unreadable error

	failures map[string]packingFailure // by the name of the cache entry
}

type packingFailure struct {
	err     error
	at      time.Time
	backoff time.Duration
}

// deriveRequest is a request for the packs of one job.
type deriveRequest struct {
	need     *mppb.Need
	want     Hashes
	cache    *Cache
	progress func(done, total int) // in images; may be nil
}

func closeAll(all []*pack.Pack) {
	for _, p := range all {
		p.Close()
	}
}

// openExisting opens the readable packs in s.Folders that want has, including replaced ones. The caller must close them.
func (s *Source) openExisting(want Hashes) (all []*pack.Pack) {
	paths := pack.ListVersions(s.Folders)
	for _, folder := range s.Folders {
		withAnyName, _ := glob.In(folder, "[^.]*.pack") // an archive or a missing folder has none
		paths = append(paths, withAnyName...)
	}
	for _, path := range paths {
		if info, err := pack.ReadInfo(path); err != nil || !bytes.Equal(want[info.Split], info.Hash[:]) {
			continue
		}
		if p, err := pack.Open(path); err == nil {
			all = append(all, p)
		}
	}
	return all
}

// findExisting returns the folder's valid packs that d wants. Call done to close them.
func (s *Source) findExisting(ctx context.Context, d deriveRequest) (found map[data.Split]*pack.Pack, done func()) {
	all := s.openExisting(d.want)
	found = map[data.Split]*pack.Pack{}
	for _, p := range all {
		hash := p.Hash()
		isWanted := found[p.Split()] == nil && bytes.Equal(d.want[p.Split()], hash[:])
		if isWanted && d.cache.verifyOnce(ctx, p, p.CheckAll) == nil && p.MarkUsed(s.Folders[len(s.Folders)-1]) == nil {
			found[p.Split()] = p
		}
	}
	return found, func() { closeAll(all) }
}

// derive puts the wanted packs into the cache and returns their directory, which is not evicted
// until release is called. If mayPack is false, it only uses existing packs, and returns
// errNotCached if any is missing. After a failure, it returns the same error until the backoff has
// passed.
func (s *Source) derive(ctx context.Context, d deriveRequest, mayPack bool) (folder string, release func(), err error) {
	name := d.cache.chooseEntry(d.want)
	maps.DeleteFunc(s.failures, func(_ string, f packingFailure) bool { return time.Since(f.at) > 2*maxPackingBackoff })
	last := s.failures[name]
	if time.Since(last.at) < last.backoff {
		return "", nil, last.err
	}
	existing, done := s.findExisting(ctx, d)
	defer done()
	if len(existing) < len(d.want) && !mayPack {
		return "", nil, errNotCached
	}
	if folder, release, err = d.cache.reserve(name, 0); err != nil {
		return "", nil, err
	}
	if err = s.fillEntry(ctx, d, folder, existing); err == nil {
		return folder, release, nil
	}
	release()
	// A single file is just the lock file. Otherwise, keep the partial download.
	if files, _ := os.ReadDir(folder); len(files) == 1 || errors.Is(err, ErrTooLarge) {
		_ = d.cache.Remove(name) // fails if another worker is using it
	}
	if ctx.Err() == nil {
		if s.failures == nil {
			s.failures = map[string]packingFailure{}
		}
		err = fmt.Errorf("%s does not provide it: %w", s.Name, err)
		s.failures[name] = packingFailure{err, time.Now(), min(max(2*last.backoff, minPackingBackoff), maxPackingBackoff)}
	}
	return "", nil, err
}

// fillEntry adds the missing packs to a cache entry (one dataset's directory), and then evicts
// other entries if the cache is over its limit. It locks the entry, so only the first worker on a
// machine does the packing.
func (s *Source) fillEntry(ctx context.Context, d deriveRequest, folder string, existing map[data.Split]*pack.Pack) error {
	unlock, err := atomicfile.LockDir(folder)
	for errors.Is(err, atomicfile.ErrBusy) && ctx.Err() == nil {
		time.Sleep(100 * time.Millisecond)
		unlock, err = atomicfile.LockDir(folder)
	}
	if err != nil {
		return err
	}
	defer unlock()
	for _, split := range []data.Split{data.Val, data.Train} { // the smaller split first, to detect a mismatch early
		if d.want[split] == nil {
			continue
		}
		if p := openMatching(folder, &mppb.PackRequest{Split: string(split), Sha256: d.want[split]}); p != nil {
			p.Close()
		} else if existing[split] != nil {
			err = linkOrCopy(existing[split], folder)
		} else {
			err = s.packSplit(ctx, d, split, folder)
		}
		if err != nil {
			return err
		}
	}
	return d.cache.enforceLimit(filepath.Base(folder))
}

// linkOrCopy symlinks a pack into a cache entry, or copies it if its file has been unlinked.
func linkOrCopy(p *pack.Pack, folder string) error {
	to := pack.PathForSize(folder, p.Split(), p.ImageSize())
	if from, err := filepath.Abs(p.Path()); err == nil && p.IsAtPath() {
		_ = os.Remove(to) // may be a stale link to a replaced pack
		if os.Symlink(from, to) == nil {
			return nil
		}
	}
	return atomicfile.Replace(to, perm.File, func(w io.Writer) error {
		_, err := io.Copy(w, io.NewSectionReader(p.File(), 0, p.Size()))
		return err
	})
}

// packSplit packs the images of a split into folder. It fails unless the result has the wanted
// hash. With --store auto it tries both encodings, raw and JPEG.
func (s *Source) packSplit(ctx context.Context, d deriveRequest, split data.Split, folder string) error {
	if len(d.need.Packing) == 0 {
		return errors.New("the job's packing options are unknown")
	}
	packs, err := s.Open(ctx, d.need.Packing)
	if err != nil {
		return err
	}
	err = d.packFrom(ctx, packs, split, folder)
	for i := 0; err != nil && i < len(s.Fallbacks); i++ {
		if packs, openErr := s.Fallbacks[i](ctx); openErr == nil && d.packFrom(ctx, packs, split, folder) == nil {
			return nil
		}
	}
	return err
}

// packFrom is packSplit for one reading of the images.
func (d deriveRequest) packFrom(ctx context.Context, packs pack.Packs, split data.Split, folder string) error {
	if packs.Root == nil {
		return fmt.Errorf("it has no such pack, and no images that can be read with the job's options: %w", packs.RootErr)
	}
	images, err := packs.Root.Count(data.Train)
	// LeftOut counts the unreadable image files, which are not in the job's pack.
	if want := int(d.need.Data.TrainImages + d.need.Data.LeftOut); err == nil && images != want {
		err = fmt.Errorf("it has %d training images, and the job %d", images, want)
	}
	if err != nil {
		return err
	}
	scratch := filepath.Join(folder, packingFolder)
	defer func() {
		if ctx.Err() == nil { // otherwise the next attempt resumes
			os.RemoveAll(scratch)
		}
	}()
	packs.Folders = []string{scratch}
	packs.Rebuild = true
	packs.Log = nil
	packs.OnBuilt = nil
	packs.StartProgress = nil
	if d.progress != nil {
		packs.StartProgress = func(string) (func(done, total int), func()) { return d.progress, func() {} }
	}
	for {
		p, err := packs.Open(ctx, split)
		if err != nil {
			return err
		}
		hash := p.Hash()
		encoding := p.Encoding()
		p.Close()
		switch {
		case bytes.Equal(hash[:], d.want[split]):
			return atomicfile.Rename(p.Path(), pack.PathForSize(folder, split, p.ImageSize()))
		case packs.Store == pack.StoreRaw || packs.Store == pack.StoreJPEG || packs.Store == pack.StoreWhole:
			return fmt.Errorf("its %s images differ from the job's", split)
		case encoding == pack.Pixels: // --store auto may have chosen the other encoding on the submitting machine
			packs.Store = pack.StoreJPEG
		default:
			packs.Store = pack.StoreRaw
		}
		if err := os.Remove(p.Path()); err != nil {
			return err
		}
	}
}
