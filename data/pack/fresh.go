package pack

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"mp/data"
	"mp/data/layout"
)

// changes is how a data set differs from what a pack was made of.
type changes struct {
	added, removed, relabelled int
	replaced                   int  // of the same name, with another file
	classes                    bool // they have other names or another order, or there are more or fewer
}

// String is a list such as "12 images added, 3 removed".
func (c changes) String() string {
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
	add(c.relabelled, "relabelled")
	if c.classes {
		parts = append(parts, "different classes")
	}
	if len(parts) == 0 {
		return "different order"
	}
	return strings.Join(parts, ", ")
}

// sameList says whether a data set lists what the pack was made of: the same names, labels and classes in the same order. The images
// that were left out of the pack count as its own.
func (p *Pack) sameList(classes []string, entries []data.Entry) bool {
	if !slices.Equal(classes, p.classes) || len(entries) != p.Len()+len(p.made.skipped) {
		return false
	}
	at, skipped := 0, p.made.skipped
	for _, e := range entries {
		switch {
		case len(skipped) > 0 && skipped[0].Name == e.Name && skipped[0].Label == e.Label:
			skipped = skipped[1:]
		case at < p.Len() && p.holds(at, e):
			at++
		default:
			return false
		}
	}
	return true
}

// holds says whether record i is that of e.
func (p *Pack) holds(i int, e data.Entry) bool {
	name, err := p.name(i)
	return err == nil && string(name) == e.Name && p.Label(i) == int(e.Label)
}

// compareList counts what a data set lists more, less and otherwise than the pack.
func (p *Pack) compareList(classes []string, entries []data.Entry) changes {
	c := changes{classes: !slices.Equal(classes, p.classes)}
	before := make(map[string]int32, p.Len()+len(p.made.skipped))
	for i := range p.Len() {
		before[p.Name(i)] = int32(p.Label(i))
	}
	for _, s := range p.made.skipped {
		before[s.Name] = s.Label
	}
	for _, e := range entries {
		label, ok := before[e.Name]
		switch {
		case !ok:
			c.added++
		case label != e.Label && !c.classes: // where classes came or went, numbers say nothing
			c.relabelled++
		}
		delete(before, e.Name)
	}
	c.removed = len(before)
	return c
}

// fileCheck is what a look at the files of a pack's images found.
type fileCheck struct {
	replaced int  // images that have another file now
	moved    bool // files have other times but the same content
	now      made // to write down, so that the next look is quick
}

// compareFiles looks at the size and time of each image's file, and where only the time is new at its content. Without a list of files
// those count as replaced that have changed since the pack was made. A file that is gone is none that was replaced: the pack has its
// image. The error is ctx's.
func (p *Pack) compareFiles(ctx context.Context, root *layout.Root) (fileCheck, error) {
	before, since := p.readFiles(), p.Made().UnixNano()
	c := fileCheck{now: p.made}
	c.now.hash, c.now.at = p.h.hash, since
	if p.made.at == 0 {
		c.now.decoder = decoderVersion // every earlier program decoded as this one does
	}
	c.now.files, c.now.skipped = make([]packedFile, p.Len()), slices.Clone(p.made.skipped)
	var next, replaced atomic.Int64
	var moved atomic.Bool
	// compare returns the file as it is to be written down.
	compare := func(source layout.Source, was packedFile, known bool) packedFile {
		f := fileNow(source.File())
		switch {
		case f.size < 0:
			return was
		case !known && f.time <= since, known && f.size == was.size && f.time == was.time:
			f.sum = was.sum
			return f
		case known && f.size == was.size && sumOf(source) == was.sum:
			moved.Store(true)
			f.sum = was.sum
			return f
		}
		replaced.Add(1)
		return packedFile{size: -1}
	}
	const together = 512
	var all sync.WaitGroup
	for range 4 * runtime.GOMAXPROCS(0) { // a disk or server answers several at a time
		all.Go(func() {
			for ctx.Err() == nil {
				first := int(next.Add(together)) - together
				if first >= p.Len() {
					return
				}
				for i := first; i < min(first+together, p.Len()); i++ {
					var was packedFile
					if before != nil {
						was = before[i]
					}
					c.now.files[i] = compare(root.Source(p.Name(i)), was, before != nil)
				}
			}
		})
	}
	all.Wait()
	for i, s := range c.now.skipped {
		c.now.skipped[i].file = compare(root.Source(s.Name), s.file, true)
	}
	c.replaced, c.moved = int(replaced.Load()), moved.Load()
	c.now.changed = uint32(c.replaced)
	return c, ctx.Err()
}

// sumOf is the sum of a file's content, 0 where it cannot be read.
func sumOf(source layout.Source) uint64 {
	b, err := source.Append(nil)
	if err != nil {
		return 0
	}
	return contentSum(b)
}
