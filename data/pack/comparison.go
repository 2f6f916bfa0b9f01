package pack

import (
	"bytes"
	"context"
	"path/filepath"
	"runtime"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"mp/data/archive"
	"mp/data/layout"
	"mp/internal/perm"
)

// stampChunk is the number of records that a goroutine compares at a time.
const stampChunk = 512

// fileComparison compares a pack with its source files: by size and times, and by content if only
// the times differ. Without a manifest, files modified after the pack was built count as replaced.
// An inaccessible file counts as unchanged.
type fileComparison struct {
	pack           *Pack
	images         layout.List
	skippedIndices []int // see matchEntries
	readsAll       bool  // compare the content of every file, and leave the manifest as it is

	replaced atomic.Int64 // images whose content changed; may be read during run
	removed  atomic.Int64 // images whose file is gone; likewise

	readers    *perm.Readers // of the files
	createdAt  int64
	confusable map[int]bool  // see findConfusable
	stamps     *stampReader  // nil without a manifest
	updated    [][]fileStamp // by chunk; nil if the manifest has its stamps
}

// run compares the files, and saves the changed stamps so that the next comparison is fast. The only
// error is ctx's.
func (c *fileComparison) run(ctx context.Context) error {
	c.createdAt = c.pack.CreatedAt().UnixNano()
	c.updated = make([][]fileStamp, (c.pack.Len()+stampChunk-1)/stampChunk)
	c.readers = perm.NewReaders(filepath.Dir(c.pack.path))
	c.confusable = c.pack.findConfusable()
	c.stamps = c.pack.openStamps()
	if c.stamps != nil {
		defer c.stamps.Close()
	}

	var next atomic.Int64
	var wg sync.WaitGroup
	for range c.countGoroutines() {
		wg.Go(func() {
			for ctx.Err() == nil {
				chunk := int(next.Add(1)) - 1
				if chunk >= len(c.updated) {
					return
				}
				c.compareChunk(ctx, chunk)
			}
		})
	}
	wg.Wait()

	skipped := slices.Clone(c.pack.Skipped())
	for i, index := range c.skippedIndices {
		source := c.images.Source(index)
		skipped[i].file = c.compareWithStamp(source, statFile(source.File()), skipped[i].file, c.readsAll)
	}
	if ctx.Err() == nil && !c.readsAll {
		restrictPacks(filepath.Dir(c.pack.path), c.pack.Split(), c.readers)
		c.save(skipped)
	}
	return ctx.Err()
}

// describeChanges returns the changes that run has found so far, or "".
func (c *fileComparison) describeChanges() string {
	diff := datasetDiff{replaced: int(c.replaced.Load()), removed: int(c.removed.Load())}
	if diff == (datasetDiff{}) {
		return ""
	}
	return diff.String()
}

func (c *fileComparison) countGoroutines() int {
	const perCPU = 4 // disks and file servers handle concurrent requests faster
	if c.images.Len > 0 && c.images.Source(0).File() != c.images.Source(0).Path {
		return perCPU // containers are best read in order
	}
	return perCPU * runtime.GOMAXPROCS(0)
}

func (c *fileComparison) readChunk(chunk int) []fileStamp {
	first := chunk * stampChunk
	return c.stamps.read(first, min(stampChunk, c.pack.Len()-first))
}

func (c *fileComparison) compareChunk(ctx context.Context, chunk int) {
	stamps := c.readChunk(chunk)
	var stats statCache
	folder := ""
	for i, recorded := range stamps {
		if ctx.Err() != nil {
			return
		}
		record := chunk*stampChunk + i
		skippedBefore := sort.Search(len(c.skippedIndices), func(n int) bool { return c.skippedIndices[n]-n > record })
		source := c.images.Source(record + skippedBefore)
		status := stats.stat(source.File())
		if dir, _ := filepath.Split(stats.path); dir != folder || !perm.IsReadableByAll(status.mode) { // saves a system call for most files
			c.readers.Add(archive.LocateOrigin(stats.path))
			folder = dir
		}

		if status.isDeleted {
			c.removed.Add(1)
			continue
		}
		if recorded.sum == 0 && status.size >= 0 {
			if !c.matchesWithoutChecksum(record, source, status, recorded) {
				c.replaced.Add(1)
			}
			continue
		}
		isInContainer := source.File() != source.Path
		stamps[i] = c.compareWithStamp(source, status, recorded, c.readsAll || c.confusable[record] && !isInContainer)
		if stamps[i] != recorded && !c.readsAll {
			c.updated[chunk] = stamps
		}
	}
}

// compareWithStamp counts a replaced file, and returns its stamp for the updated manifest.
func (c *fileComparison) compareWithStamp(source layout.Source, status fileStatus, recorded fileStamp, mustRead bool) fileStamp {
	seemsUntouched := !mustRead && status.matches(recorded, c.createdAt)
	if status.size < 0 || seemsUntouched {
		return recorded
	}
	mayBeEqual := status.size == recorded.size || recorded.size < 0 // an edit may have been undone
	if mayBeEqual && sourceChecksum(source) == recorded.sum {
		return status.stamp(recorded.sum)
	}
	c.replaced.Add(1)
	return fileStamp{size: -1, sum: recorded.sum}
}

// matchesWithoutChecksum compares a file whose checksum is unknown, as in a pack that was copied without its manifest.
func (c *fileComparison) matchesWithoutChecksum(record int, source layout.Source, status fileStatus, recorded fileStamp) bool {
	p := c.pack
	hasUnknownResize := evaluationPackName.MatchString(OriginalName(p.path))
	if !c.readsAll || hasUnknownResize {
		if c.stamps == nil {
			return status.modTime <= c.createdAt
		}
		return status.matches(recorded, c.createdAt)
	}

	file, err := source.Append(nil)
	if err != nil || bytes.Equal(file, p.storedBytes(record)) {
		return err == nil
	}
	stored, err := recordedSet{Encoding: p.Encoding(), Size: p.ImageSize(), Conversion: p.Conversion()}.makeRecord(file)
	return err == nil && bytes.Equal(stored, p.storedBytes(record))
}

// save updates the manifest. If that fails, the next Open repeats the comparison.
func (c *fileComparison) save(skipped []Skipped) {
	m := c.pack.manifest
	changed := uint32(c.replaced.Load() + c.removed.Load())
	hasNewStamps := slices.ContainsFunc(c.updated, func(stamps []fileStamp) bool { return stamps != nil })
	isCurrent := !hasNewStamps && changed == m.changed && slices.Equal(skipped, m.skipped)
	if isCurrent || !c.pack.IsAtPath() {
		return
	}

	if m.createdAt == 0 {
		m = manifest{decoder: decoderVersion, hash: c.pack.Hash(), createdAt: c.createdAt} // all versions without manifests used this decoder
	}
	m.changed = changed
	m.skipped = skipped
	if c.stamps == nil {
		m.count = 0
		c.updated = nil
	}
	_ = writeManifest(c.pack.path, m, func(visit func(fileStamp)) error {
		for chunk, stamps := range c.updated {
			if stamps == nil {
				stamps = c.readChunk(chunk)
			}
			for _, stamp := range stamps {
				visit(stamp)
			}
		}
		return nil
	})
}

// CountEditedFiles counts the image files that have the name of a record, but the content of none. It
// reads only those with a new size or time, and ignores images in containers.
func (p *Pack) CountEditedFiles(byName map[string]layout.Source) (edited int) {
	stamps := p.readFileStamps()
	isPacked := map[uint64]bool{}
	for _, stamp := range stamps {
		isPacked[stamp.sum] = true
	}

	for i, stamp := range stamps {
		source, isListed := byName[p.Name(i)]
		if !isListed || stamp.sum == 0 || source.File() != source.Path {
			continue
		}
		status := statFile(source.Path)
		isTouched := status.size >= 0 && !status.matches(stamp, p.manifest.createdAt)
		if isTouched && !isPacked[sourceChecksum(source)] {
			edited++
		}
	}
	return edited
}

// sourceChecksum returns the checksum of a source's content, or 0 if it is unreadable.
func sourceChecksum(source layout.Source) uint64 {
	b, err := source.Append(nil)
	if err != nil {
		return 0
	}
	return contentChecksum(b)
}
