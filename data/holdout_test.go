package data

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// fakeLabels implements Labeled.
type fakeLabels struct {
	labels  []int
	classes int
}

func (l fakeLabels) Len() int          { return len(l.labels) }
func (l fakeLabels) Classes() []string { return strings.Fields(strings.Repeat("c ", l.classes)) }
func (l fakeLabels) Label(i int) int   { return l.labels[i] }

// sortedLabels returns a list sorted by class, with the given number of images per class.
func sortedLabels(perClass ...int) fakeLabels {
	l := fakeLabels{classes: len(perClass)}
	for class, n := range perClass {
		l.labels = append(l.labels, slices.Repeat([]int{class}, n)...)
	}
	return l
}

func TestHoldOutIsStratifiedOnSortedList(t *testing.T) {
	for _, c := range []struct{ classes, perClass, n, want int }{{100, 200, 500, 5}, {10, 1000, 10, 1}, {4, 8, 16, 4}} {
		l := sortedLabels(slices.Repeat([]int{c.perClass}, c.classes)...)
		held, err := HoldOut(l, c.n)
		if err != nil {
			t.Fatal(err)
		}
		counts := make([]int, c.classes)
		for _, id := range held {
			counts[l.labels[id]]++
		}
		if len(held) != c.n || !slices.IsSorted(held) || len(slices.Compact(slices.Clone(held))) != c.n {
			t.Errorf("%+v: got %v, want %d, ascending and distinct", c, held, c.n)
		}
		for class, n := range counts {
			if n != c.want {
				t.Errorf("%+v: %d of class %d, want %d", c, n, class, c.want)
			}
		}
	}
}

// If the list's length is not a multiple of n, the lengths of the ranges differ by one.
func TestHoldOutMatchesBruteForce(t *testing.T) {
	for size := range 40 {
		for n := range size + 1 {
			held, start := selectHeldOut(size, n), 0
			for k, id := range held {
				length := (k+1)*size/n - k*size/n
				if length != size/n && length != size/n+1 {
					t.Fatalf("%d of %d: range %d has %d images", n, size, k, length)
				}
				best := int32(start)
				for i := start; i < start+length; i++ {
					if Fingerprint(int32(i)) < Fingerprint(best) {
						best = int32(i)
					}
				}
				if id != best {
					t.Errorf("%d of %d: image %d is held out of range %d, want %d", n, size, id, k, best)
				}
				start += length
			}
			if start != size && n > 0 {
				t.Errorf("%d of %d: the ranges end at %d", n, size, start)
			}
		}
	}
}

// The coordinator's copy of the function is tested against the same values.
func TestHoldOutGolden(t *testing.T) {
	for _, c := range []struct {
		size, n int
		want    uint64
	}{{10, 0, 0}, {10, 3, 0xdc6f45454b017445}, {45, 6, 0x9722fcefbabf19f2}, {100_000, 500, 0x8529bf8d94d4abe1}} {
		sum := uint64(0)
		for _, id := range selectHeldOut(c.size, c.n) {
			sum += Fingerprint(id)
		}
		if sum != c.want {
			t.Errorf("%d of %d: got %#x, want %#x", c.n, c.size, sum, c.want)
		}
	}
}

func TestHoldOutRejectsTooMany(t *testing.T) {
	for _, c := range []struct {
		images fakeLabels
		n      int
		want   string
	}{
		{sortedLabels(5, 5), 6, "choose at most 5"},
		{sortedLabels(5, 5), -1, "choose at most 5"},
		{sortedLabels(), 1, "choose at most 0"},
		{sortedLabels(98, 1, 1), 50, "every image of class"},
	} {
		if _, err := HoldOut(c.images, c.n); !errors.Is(err, ErrData) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%d of %d: got %v, want ErrData with %q", c.n, c.images.Len(), err, c.want)
		}
	}
	if held, err := HoldOut(sortedLabels(1, 1), 0); held != nil || err != nil {
		t.Errorf("none: got %v, %v", held, err)
	}
	if _, err := HoldOut(fakeLabels{labels: slices.Repeat([]int{-1}, 9), classes: 2}, 3); err != nil {
		t.Errorf("images without labels: %v", err)
	}
}

func TestSamplerExcludesHeldOutImages(t *testing.T) {
	for _, c := range []struct{ list, n, batch int }{{45, 6, 8}, {100, 50, 7}, {3, 1, 1}, {1000, 10, 64}, {20, 0, 6}} {
		held := selectHeldOut(c.list, c.n)
		s, err := NewSamplerExcluding(held, 7, c.list, c.batch, false)
		if err != nil {
			t.Fatal(err)
		}
		if s.Images() != c.list-c.n || s.Steps() != (c.list-c.n-1)/c.batch+1 {
			t.Errorf("%+v: %d images in %d steps", c, s.Images(), s.Steps())
		}
		var hash uint64
		for epoch := range 3 {
			var all []int32
			for step := range s.Steps() {
				for shard := range 3 {
					all = append(all, s.Shard(epoch, step, shard, 3)...)
				}
			}
			if order := s.Order(epoch); !slices.Equal(all, order) || s.At(epoch, 1) != order[1] {
				t.Errorf("%+v: shards are not the order of epoch %d", c, epoch)
			}
			hash = 0
			for _, id := range all {
				hash += Fingerprint(id)
			}
			all = append(all, held...)
			slices.Sort(all)
			for i, id := range all {
				if int(id) != i {
					t.Fatalf("%+v, epoch %d: image %d must be either sampled or held out", c, epoch, i)
				}
			}
		}
		if s.Hash() != hash {
			t.Errorf("%+v: got hash %#x, want %#x", c, s.Hash(), hash)
		}
	}
	if _, err := NewSamplerExcluding([]int32{0, 1}, 7, 2, 1, false); !errors.Is(err, ErrData) {
		t.Errorf("all held out: got %v, want ErrData", err)
	}
}
