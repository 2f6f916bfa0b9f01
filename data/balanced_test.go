package data

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// unbalanced is a list with so many images a class, in no order.
func unbalanced(perClass ...int) labels {
	l := sorted(perClass...)
	p := NewPermutation(1, 0, len(l.of))
	mixed := make([]int, len(l.of))
	for i := range mixed {
		mixed[i] = l.of[p.At(uint64(i))]
	}
	l.of = mixed
	return l
}

func TestBalancedEpochsShowEveryClassEquallyOften(t *testing.T) {
	for _, c := range []struct {
		list labels
		held int
	}{{unbalanced(1, 3, 40), 0}, {unbalanced(100, 10), 0}, {unbalanced(7), 0}, {unbalanced(2, 2, 2, 1), 0}, {sorted(60, 12, 30), 9}} {
		held, err := HoldOut(c.list, c.held)
		if err != nil {
			t.Fatal(err)
		}
		s, err := NewBalancedSampler(c.list, held, 7, 8)
		if err != nil {
			t.Fatal(err)
		}
		classes, of, total := c.list.classes, make([]int, c.list.classes), make([]int, len(c.list.of))
		for _, class := range c.list.of {
			of[class]++
		}
		for _, id := range held {
			of[c.list.of[id]]--
		}
		const epochs = 30
		for epoch := range epochs {
			shown, times := make([]int, classes), map[int32]int{}
			order := s.Order(epoch)
			for i, id := range order {
				if s.At(epoch, i) != id {
					t.Fatalf("%v: At(%d, %d) is %d, the order has %d", of, epoch, i, s.At(epoch, i), id)
				}
				shown[c.list.of[id]]++
				times[id]++
				total[id]++
			}
			if len(order) != len(c.list.of)-c.held || slices.Max(shown)-slices.Min(shown) > 1 {
				t.Errorf("%v: epoch %d shows the classes %v times in %d images", of, epoch, shown, len(order))
			}
			for id, n := range times {
				if _, out := slices.BinarySearch(held, id); out {
					t.Errorf("%v: image %d is held out and shown", of, id)
				}
				if class := c.list.of[id]; n > shown[class]/of[class]+2 {
					t.Errorf("%v: epoch %d shows image %d %d times, and its class of %d images %d times", of, epoch, id, n, of[class], shown[class])
				}
			}
		}
		for class := range classes { // over all epochs they take turns
			var n []int
			for id, times := range total {
				if _, out := slices.BinarySearch(held, int32(id)); c.list.of[id] == class && !out {
					n = append(n, times)
				}
			}
			if slices.Max(n)-slices.Min(n) > 1 {
				t.Errorf("%v: after %d epochs the images of class %d were shown between %d and %d times", of, epochs, class, slices.Min(n), slices.Max(n))
			}
		}
	}
}

// What is counted are the draws: their sum does not depend on labels, so coordinators know it.
func TestDrawsOfBalancedEpochsAreCountedLikeImages(t *testing.T) {
	list := unbalanced(50, 9, 1)
	held := heldOut(60, 4)
	plain, err := NewSamplerWithout(held, 7, 60, 8, false)
	if err != nil {
		t.Fatal(err)
	}
	if slices.ContainsFunc(held, func(id int32) bool { return list.of[id] == 2 }) {
		t.Fatal("the only image of a class is held out")
	}
	s, err := NewBalancedSampler(list, held, 7, 8)
	if err != nil {
		t.Fatal(err)
	}
	if s.Hash() != plain.Hash() || s.Steps() != plain.Steps() {
		t.Errorf("%d steps with a sum of %#x, want those of every image once, %d and %#x", s.Steps(), s.Hash(), plain.Steps(), plain.Hash())
	}
	for epoch := range 3 {
		var sum uint64
		for step := range s.Steps() {
			for shard := range 3 {
				for _, d := range s.AppendShard(nil, epoch, step, shard, 3) {
					sum += Fingerprint(d)
				}
			}
		}
		if sum != s.Hash() {
			t.Errorf("epoch %d: the draws' sum is %#x, want %#x", epoch, sum, s.Hash())
		}
	}
}

func TestBalancedOrderStays(t *testing.T) {
	s, err := NewBalancedSampler(sorted(90, 9, 1), nil, 7, 10)
	if err != nil {
		t.Fatal(err)
	}
	want := []int32{4, 11, 97}
	if got := s.Order(5)[:3]; !slices.Equal(got, want) {
		t.Errorf("order changed, so older runs cannot be resumed: got %v, want %v", got, want)
	}
}

func TestClassesThatCannotBeBalancedAreRefused(t *testing.T) {
	unknown := sorted(3, 3)
	unknown.of[4] = -1
	for _, c := range []struct {
		list labels
		want string
	}{{unknown, "the class of training image 4 is unknown"}, {sorted(3, 0), "has no training image"}, {sorted(), "sample 0 images"}} {
		if _, err := NewBalancedSampler(c.list, nil, 1, 2); !errors.Is(err, ErrData) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want ErrData with %q", err, c.want)
		}
	}
}
