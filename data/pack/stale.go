package pack

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"mp/data"
	"mp/data/layout"
	"mp/data/layout/naming"
	"mp/data/layout/tables"
)

// datasetDiff counts the differences between a dataset and a pack built from it.
type datasetDiff struct {
	added, removed, relabeled int
	replaced                  int  // same name, different file
	missing                   int  // newly listed, without a file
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
	add(c.missing, "listed but missing")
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
	images, err := o.Root.List(o.split)
	if err != nil {
		return "", err
	}
	skippedIndices, matches := p.matchEntries(o.Root.Classes(), images)
	if !matches {
		return p.describeOtherEntries(o.Root.Classes(), images), nil
	}
	if areAllDeleted(images) {
		o.noteDeletedSources(p)
		return "", nil
	}
	return o.compareFiles(ctx, &fileComparison{pack: p, images: images, skippedIndices: skippedIndices})
}

// DescribeChanges returns how the images of s.Root differ from those of p, or "".
func (s Packs) DescribeChanges(ctx context.Context, p *Pack) (string, error) {
	o := opener{Packs: s, split: p.Split()}
	return o.rememberStaleness(p, func() (string, error) { return o.compareWithSources(ctx, p) })
}

// backgroundComparison is a comparison that continues while its pack is in use.
type backgroundComparison struct {
	cancel     context.CancelFunc
	done       chan struct{}
	files      *fileComparison
	isComplete atomic.Bool // all files have been compared
}

// stop cancels the comparison and waits for it. b may be nil.
func (b *backgroundComparison) stop() {
	if b != nil {
		b.cancel()
		<-b.done
	}
}

// compareFiles runs c, and returns the changes that it finds, or "". If it has found none by the timeout,
// it returns "" and c continues in the background; see AwaitChanges. Changes found then are saved in the
// manifest, so that the next Open rebuilds the pack.
func (o *opener) compareFiles(ctx context.Context, c *fileComparison) (changes string, err error) {
	p := c.pack
	var timeout <-chan time.Time
	isRemembered := o.Root.HasIndex()
	if o.StaleCheckTimeout > 0 && p.manifest.changed == 0 && !isRemembered {
		timeout = time.After(o.StaleCheckTimeout)
	}

	p.background.stop()
	background, cancel := context.WithCancel(context.WithoutCancel(ctx))
	b := &backgroundComparison{cancel: cancel, done: make(chan struct{}), files: c}
	p.background = b
	go func() {
		defer close(b.done)
		b.isComplete.Store(c.run(background) == nil)
	}()

	for {
		select {
		case <-b.done:
			return c.describeChanges(), nil
		case <-timeout:
			if c.describeChanges() == "" {
				return "", nil
			}
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}

// AwaitChanges waits until the comparisons that continue in the background have finished, one has finished
// with changes, or ctx ends. It returns the changes found in the first outdated pack. If there are none,
// isCurrent reports whether all comparisons have finished.
func (d Dataset) AwaitChanges(ctx context.Context) (changes string, isCurrent bool) {
	isCurrent = true
	for _, p := range d.Packs() {
		b := p.background
		if b == nil {
			continue
		}
		select {
		case <-b.done:
		case <-ctx.Done():
		}

		isCurrent = isCurrent && b.isComplete.Load()
		if changes := b.files.describeChanges(); changes != "" {
			return changes, false
		}
	}
	return "", isCurrent
}

// hasSourceIn reports whether dir has the file of one of a sample of p's images.
func (p *Pack) hasSourceIn(dir string) bool {
	const sampled = 100
	for i := 0; i < p.Len(); i += p.Len()/sampled + 1 {
		if statFile(filepath.Join(dir, p.Name(i))).size >= 0 {
			return true
		}
	}
	return false
}

// HasEntriesOf reports whether p has the names, labels and classes of its split in root.
func (p *Pack) HasEntriesOf(root *layout.Root) bool {
	images, err := root.List(p.Split())
	_, matches := p.matchEntries(root.Classes(), images)
	return err == nil && matches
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

// matchEntries reports whether the pack was built from the same names, labels and classes in the
// same order. If so, it also returns the indices of its skipped images in images.
func (p *Pack) matchEntries(classes []string, images layout.List) (skippedIndices []int, matches bool) {
	skipped := p.manifest.skipped
	if !slices.Equal(classes, p.classes) || images.Len != p.Len()+len(skipped) {
		return nil, false
	}
	for i := range images.Len {
		e := images.Entry(i)
		record := i - len(skippedIndices)
		if len(skipped) > 0 && skipped[0].Name == e.Name && skipped[0].Label == e.Label {
			skipped = skipped[1:]
			skippedIndices = append(skippedIndices, i)
		} else if record >= p.Len() || !p.recordMatches(record, e) {
			return nil, false
		}
	}
	return skippedIndices, true
}

// recordMatches reports whether record i has the name and label of e.
func (p *Pack) recordMatches(i int, e data.Entry) bool {
	p.limitResidentPages(i)
	name, err := p.nameBytes(i)
	return err == nil && string(name) == e.Name && p.Label(i) == int(e.Label)
}

// maxDiffedRecords limits the names that describeOtherEntries holds in memory.
const maxDiffedRecords = 200_000

// describeOtherEntries counts the images that were added, removed or relabelled since the pack was built.
func (p *Pack) describeOtherEntries(classes []string, images layout.List) string {
	shorter := min(p.Len(), images.Len)
	var prefix, suffix int // numbers of equal entries at both ends
	for prefix < shorter && p.recordMatches(prefix, images.Entry(prefix)) {
		prefix++
	}
	for prefix+suffix < shorter && p.recordMatches(p.Len()-1-suffix, images.Entry(images.Len-1-suffix)) {
		suffix++
	}
	if p.Len()-prefix-suffix > maxDiffedRecords {
		return fmt.Sprintf("different names or labels, with %d images then and %d now", p.Len()+len(p.Skipped()), images.Len)
	}

	c := datasetDiff{classes: !slices.Equal(classes, p.classes)}
	before := map[string]int32{}
	for i := prefix; i < p.Len()-suffix; i++ {
		before[p.Name(i)] = int32(p.Label(i))
	}
	wasSkipped := map[string]bool{}
	for _, s := range p.manifest.skipped {
		before[s.Name] = s.Label
		wasSkipped[s.Name] = true
	}

	hasSources := !areAllDeleted(images)
	isDeleted := func(i int) bool { return hasSources && statFile(images.Source(i).File()).isDeleted }
	if images.Len <= maxDiffedRecords { // otherwise this would delay a resumed run
		for i := range images.Len {
			hasEqualEntry := i < prefix || i >= images.Len-suffix
			if hasEqualEntry && isDeleted(i) {
				c.removed++
			}
		}
	}

	for i := prefix; i < images.Len-suffix; i++ {
		e := images.Entry(i)
		label, ok := before[e.Name]
		switch {
		case !ok && isDeleted(i):
			c.missing++
		case !ok:
			c.added++
		case !wasSkipped[e.Name] && isDeleted(i): // deleted, but still listed
			c.removed++
		case label != e.Label && !c.classes: // labels are not comparable if the classes changed
			c.relabeled++
		}
		delete(before, e.Name)
	}
	c.removed += len(before)
	c.missing = max(c.missing-len(before), 0) // a table's row can get another name when its file is deleted
	return c.String()
}

// noteNewerTables reports the tables next to p that were edited after it was built. Without the images, they are not read.
func (s Packs) noteNewerTables(p *Pack) {
	built, err := os.Stat(p.path)
	if err != nil {
		return
	}

	folder := filepath.Dir(p.path)
	entries, _ := os.ReadDir(folder) // the pack has been opened in it
	for _, e := range entries {
		mayHaveLabels := naming.KindOfExtension(e.Name()) == naming.TextFile && tables.HasStandardName(e.Name())
		if info, err := e.Info(); err == nil && mayHaveLabels && info.ModTime().After(built.ModTime()) {
			s.logf("%s is newer than %s, but has no effect: without the images, the pack's labels are used.", filepath.Join(folder, e.Name()), p.path)
		}
	}
}
