package pack

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"mp/data"
	"mp/data/layout"
)

// datasetDiff counts the differences between a dataset and a pack built from it.
type datasetDiff struct {
	added, removed, relabeled int
	replaced                  int  // same name, different file
	classes                   bool // the names, order or number of classes changed
}

// String returns a list such as "12 images added, 3 removed".
func (c datasetDiff) String() string {
	var parts []string
	add := func(n int, what string) {
		if n == 0 {
			return
		}
		noun := ""
		if len(parts) == 0 {
			noun = " images"
			if n == 1 {
				noun = " image"
			}
		}
		parts = append(parts, fmt.Sprintf("%d%s %s", n, noun, what))
	}
	add(c.added, "added")
	add(c.removed, "removed")
	add(c.replaced, "replaced")
	add(c.relabeled, "relabelled")
	if c.classes {
		parts = append(parts, "different classes")
	}
	if len(parts) == 0 {
		return "different order"
	}
	return strings.Join(parts, ", ")
}

// rememberStaleness calls compare, unless the dataset's index has its result for this version of p.
func (o *opener) rememberStaleness(p *Pack, compare func() (string, error)) (string, error) {
	if !o.Root.HasIndex() {
		return compare()
	}
	version, err := p.FileVersion()
	if err != nil {
		return "", err
	}
	return layout.Remember(o.Root, fmt.Sprintln("staleness", o.split, version, p.manifest.createdAt), compare)
}

// compareWithSources returns how the split's images differ from those of p, or "".
func (o *opener) compareWithSources(ctx context.Context, p *Pack) (string, error) {
	entries, err := o.Root.Entries(o.split)
	if err != nil {
		return "", err
	}
	if !p.matchesEntries(o.Root.Classes(), entries) {
		return p.diffEntries(o.Root.Classes(), entries).String(), nil
	}
	replaced, err := o.countReplacedFiles(ctx, p)
	if replaced == 0 {
		return "", err
	}
	return datasetDiff{replaced: replaced}.String(), nil
}

// countReplacedFiles returns the number of source files whose content changed, according to p's
// manifest. After the timeout it returns 0 and the comparison continues in the background. Changes
// found then are saved in the manifest, so that the next Open rebuilds the pack.
func (o *opener) countReplacedFiles(ctx context.Context, p *Pack) (replaced int, err error) {
	background, cancel := context.WithCancel(context.WithoutCancel(ctx))
	found := make(chan fileCheck, 1)
	done := make(chan struct{})
	timedOut := make(chan struct{})
	go func() {
		defer close(done)
		c, err := p.compareFiles(background, o.Root)
		if err != nil {
			return
		}
		if c.replaced > 0 || c.modTimeChanged {
			_ = writeManifest(p.path, c.updatedManifest) // if this fails, the next Open repeats the comparison
		}
		found <- c
		select {
		case <-timedOut:
			if c.replaced > 0 {
				o.logf("%s is older than its images: %s. This run continues with the existing pack; the next run updates it.",
					p.path, datasetDiff{replaced: c.replaced})
			}
		case <-background.Done():
		}
	}()
	p.stopBackground = func() { cancel(); <-done }
	var timeout <-chan time.Time
	if p.manifest.changed == 0 && !o.Root.HasIndex() { // no timeout if files are known to have changed, or the result is remembered
		timeout = time.After(cmp.Or(o.staleCheckTimeout, defaultStaleCheckTimeout))
	}
	select {
	case c := <-found:
		p.stopBackground()
		return c.replaced, nil
	case <-timeout:
		close(timedOut)
		return 0, nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// HasEntriesOf reports whether p has the names, labels and classes of its split in root.
func (p *Pack) HasEntriesOf(root *layout.Root) bool {
	entries, err := root.Entries(p.Split())
	return err == nil && p.matchesEntries(root.Classes(), entries)
}

// HasTrainingPack reports whether one of folders has a pack of the training split of root.
func HasTrainingPack(folders []string, root *layout.Root) bool {
	return slices.ContainsFunc(ListAll(folders), func(path string) bool {
		p, err := Open(path)
		if err != nil {
			return false
		}
		defer p.Close()
		return p.Split() == data.Train && p.HasEntriesOf(root)
	})
}

// matchesEntries reports whether the pack was built from the same names, labels and classes in the
// same order. Skipped images count as part of the pack.
func (p *Pack) matchesEntries(classes []string, entries []data.Entry) bool {
	if !slices.Equal(classes, p.classes) || len(entries) != p.Len()+len(p.manifest.skipped) {
		return false
	}
	next, skipped := 0, p.manifest.skipped
	for _, e := range entries {
		switch {
		case len(skipped) > 0 && skipped[0].Name == e.Name && skipped[0].Label == e.Label:
			skipped = skipped[1:]
		case next < p.Len() && p.recordMatches(next, e):
			next++
		default:
			return false
		}
	}
	return true
}

// recordMatches reports whether record i has the name and label of e.
func (p *Pack) recordMatches(i int, e data.Entry) bool {
	name, err := p.nameBytes(i)
	return err == nil && string(name) == e.Name && p.Label(i) == int(e.Label)
}

// diffEntries counts the images that were added, removed or relabelled since the pack was built.
func (p *Pack) diffEntries(classes []string, entries []data.Entry) datasetDiff {
	c := datasetDiff{classes: !slices.Equal(classes, p.classes)}
	before := make(map[string]int32, p.Len()+len(p.manifest.skipped))
	for i := range p.Len() {
		before[p.Name(i)] = int32(p.Label(i))
	}
	for _, s := range p.manifest.skipped {
		before[s.Name] = s.Label
	}
	for _, e := range entries {
		label, ok := before[e.Name]
		switch {
		case !ok:
			c.added++
		case label != e.Label && !c.classes: // labels are not comparable if the classes changed
			c.relabeled++
		}
		delete(before, e.Name)
	}
	c.removed = len(before)
	return c
}

// fileCheck is the result of compareFiles.
type fileCheck struct {
	replaced        int      // images whose file changed
	modTimeChanged  bool     // some files have a new modification time but the same content
	updatedManifest manifest // saving it makes the next check fast
}

// compareFiles compares the size and modification time of each source file with the manifest, and
// its content if only the time differs. Without a manifest, files modified after the pack was built
// count as replaced. A deleted file does not, because the pack still has its image. The only error
// is ctx's.
func (p *Pack) compareFiles(ctx context.Context, root *layout.Root) (fileCheck, error) {
	stamps, createdAt := p.readFileStamps(), p.CreatedAt().UnixNano()
	c := fileCheck{updatedManifest: p.manifest}
	c.updatedManifest.hash, c.updatedManifest.createdAt = p.h.hash, createdAt
	if p.manifest.createdAt == 0 {
		c.updatedManifest.decoder = decoderVersion // all versions without manifests used this decoder
	}
	c.updatedManifest.files, c.updatedManifest.skipped = make([]fileStamp, p.Len()), slices.Clone(p.manifest.skipped)
	var next, replaced atomic.Int64
	var modTimeChanged atomic.Bool
	// compare returns the file's stamp for the updated manifest.
	compare := func(stats *statCache, source layout.Source, recorded fileStamp, known bool) fileStamp {
		f := stats.stat(source.File())
		predatesPack := !known && f.modTime <= createdAt
		matchesStamp := known && f.size == recorded.size && f.modTime == recorded.modTime
		switch {
		case f.size < 0:
			return recorded
		case predatesPack || matchesStamp:
			f.sum = recorded.sum
			return f
		case known && f.size == recorded.size && sourceChecksum(source) == recorded.sum:
			modTimeChanged.Store(true)
			f.sum = recorded.sum
			return f
		}
		replaced.Add(1)
		return fileStamp{size: -1}
	}
	const chunkSize = 512
	var wg sync.WaitGroup
	for range 4 * runtime.GOMAXPROCS(0) { // disks and file servers handle concurrent requests faster
		wg.Go(func() {
			var stats statCache
			for ctx.Err() == nil {
				first := int(next.Add(chunkSize)) - chunkSize
				if first >= p.Len() {
					return
				}
				for i := first; i < min(first+chunkSize, p.Len()); i++ {
					var recorded fileStamp
					if stamps != nil {
						recorded = stamps[i]
					}
					c.updatedManifest.files[i] = compare(&stats, root.Source(p.Name(i)), recorded, stamps != nil)
				}
			}
		})
	}
	wg.Wait()
	for i, s := range c.updatedManifest.skipped {
		c.updatedManifest.skipped[i].file = compare(&statCache{}, root.Source(s.Name), s.file, true)
	}
	c.replaced, c.modTimeChanged = int(replaced.Load()), modTimeChanged.Load()
	c.updatedManifest.changed = uint32(c.replaced)
	return c, ctx.Err()
}

// sourceChecksum returns the checksum of a source's content, or 0 if it is unreadable.
func sourceChecksum(source layout.Source) uint64 {
	b, err := source.Append(nil)
	if err != nil {
		return 0
	}
	return contentChecksum(b)
}
