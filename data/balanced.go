package data

import (
	"fmt"
	"slices"
)

// balance decides which image a draw shows so that every class comes equally often. An epoch has as many draws as images are
// visited; over all epochs they are numbered 0, 1, 2, ..., and draw i is of class i mod classes. A class goes through all its
// images, in an order of its own, before it shows one again, also from one epoch to the next. So the images of a small class
// come several times an epoch, and those of a large one take turns.
type balance struct {
	seed   uint64
	images []int32 // class by class
	first  []int   // where each class begins among them, and their number at the end
}

// NewBalancedSampler is NewSamplerWithout for epochs that show every class equally often, to within one image. The error is
// ErrData when an image that is visited has no class, or a class no such image.
func NewBalancedSampler(images Labelled, held []int32, seed uint64, batch int) (*Sampler, error) {
	s, err := NewSamplerWithout(held, seed, images.Len(), batch, false)
	if err != nil {
		return nil, err
	}
	of, err := CountClasses(images, held)
	if err != nil {
		return nil, fmt.Errorf("balanced sampling: %w", err)
	}
	b := &balance{seed: seed, images: make([]int32, s.n), first: make([]int, len(of)+1)}
	for class, n := range of {
		if n == 0 {
			return nil, Errorf("balanced sampling: class %q has no training image: give it some, or leave it out of the lists", images.Classes()[class])
		}
		b.first[class+1] = b.first[class] + n
	}
	next := slices.Clone(b.first)
	for i := range s.n {
		id := s.image(uint64(i))
		class := images.Label(int(id))
		b.images[next[class]] = id
		next[class]++
	}
	s.balance = b
	return s, nil
}

// CountClasses returns how many images each class has, without those held out, which are ascending. The error is ErrData when
// the class of one is unknown.
func CountClasses(images Labelled, held []int32) ([]int, error) {
	of := make([]int, len(images.Classes()))
	for id := range images.Len() {
		if len(held) > 0 && int(held[0]) == id {
			held = held[1:]
			continue
		}
		label := images.Label(id)
		if label < 0 || label >= len(of) {
			return nil, Errorf("the class of training image %d is unknown", id)
		}
		of[label]++
	}
	return of, nil
}

// shows is the image of the draw with this number, counted over all epochs.
func (b *balance) shows(draw uint64) int32 {
	classes := uint64(len(b.first) - 1)
	class, turn := draw%classes, draw/classes
	of := b.images[b.first[class]:b.first[class+1]]
	n := uint64(len(of))
	p := keyedPermutation(int(n), []uint64{b.seed, turn / n, class, purposeClass})
	return of[p.At(turn%n)]
}

// shown is the image that a draw of an epoch shows: with one source and no balance, the one by which it is named.
func (s *Sampler) shown(epoch int, draw int32) int32 {
	if s.balance == nil && s.extra == nil {
		return draw
	}
	held, _ := slices.BinarySearch(s.held, draw) // as many are held out below it
	if s.extra != nil {
		return s.mixed(epoch, int(draw)-held)
	}
	return s.balance.shows(uint64(epoch)*uint64(s.n) + uint64(int(draw)-held))
}

// AppendShown appends the image that each draw shows.
func (s *Sampler) AppendShown(ids []int32, epoch int, draws []int32) []int32 {
	for _, d := range draws {
		ids = append(ids, s.shown(epoch, d))
	}
	return ids
}
