package pack

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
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
	images, err := o.Root.List(o.split)
	if err != nil {
		return "", err
	}
	skippedIndices, matches := p.matchEntries(o.Root.Classes(), images)
	if !matches {
		return p.describeOtherEntries(o.Root.Classes(), images), nil
	}
	replaced, err := o.countReplacedFiles(ctx, &fileComparison{pack: p, images: images, skippedIndices: skippedIndices})
	if replaced == 0 {
		return "", err
	}
	return datasetDiff{replaced: replaced}.String(), nil
}

// DescribeChanges returns how the images of s.Root differ from those of p, or "".
func (s Packs) DescribeChanges(ctx context.Context, p *Pack) (string, error) {
	o := opener{Packs: s, split: p.Split()}
	return o.rememberStaleness(p, func() (string, error) { return o.compareWithSources(ctx, p) })
}

// countReplacedFiles runs c, and returns the number of source files whose content changed. If it has
// found none by the timeout, it returns 0 and c continues in the background. Changes found then are
// saved in the manifest, so that the next Open rebuilds the pack.
func (o *opener) countReplacedFiles(ctx context.Context, c *fileComparison) (replaced int, err error) {
	p := c.pack
	background, cancel := context.WithCancel(context.WithoutCancel(ctx))
	compared := make(chan struct{})
	done := make(chan struct{})
	timedOut := make(chan struct{})
	go func() {
		defer close(done)
		if c.run(background) != nil {
			return
		}
		close(compared)
		select {
		case <-timedOut:
			if replaced := int(c.replaced.Load()); replaced > 0 {
				o.logf("%s is older than its images: %s. This run continues with the existing pack; the next run updates it.",
					p.path, datasetDiff{replaced: replaced})
			}
		case <-background.Done():
		}
	}()
	p.stopBackground = func() { cancel(); <-done }

	var timeout <-chan time.Time
	if p.manifest.changed == 0 && !o.Root.HasIndex() { // no timeout if files are known to have changed, or the result is remembered
		timeout = time.After(cmp.Or(o.staleCheckTimeout, defaultStaleCheckTimeout))
	}
	for {
		select {
		case <-compared:
			p.stopBackground()
			return int(c.replaced.Load()), nil
		case <-timeout:
			if c.replaced.Load() == 0 {
				close(timedOut)
				return 0, nil
			}
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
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
	for _, s := range p.manifest.skipped {
		before[s.Name] = s.Label
	}
	for i := prefix; i < images.Len-suffix; i++ {
		e := images.Entry(i)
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
	return c.String()
}
