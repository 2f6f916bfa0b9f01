package pack

import (
	"cmp"
	"strconv"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/internal/memory"
	"mp/internal/plain"
)

// Joined is the images of a training pack followed by those of an extra pack, with the classes of the first. It does not own the packs.
type Joined struct {
	train, extra *Pack
	classes      []int // of each class of extra

	ByIndex bool // the extra classes are numbers, which were matched to the positions of the classes
}

// Join checks that extra can be mixed into train. The error is ErrData.
func Join(train, extra *Pack) (*Joined, error) {
	j, names := &Joined{train: train, extra: extra}, train.classes
	fail := func(format string, args ...any) (*Joined, error) {
		return nil, data.Errorf("--extra-data: "+format, args...)
	}
	switch {
	case extra.Hash() == train.Hash():
		return fail("these are the training images themselves")
	case extra.Split() != data.Train:
		return fail("%s has %s images: use a pack of training images", extra.path, extra.Split())
	case extra.Encoding() != Pixels || extra.Side() != train.Side():
		return fail("%s has %s images of %d px: pack them with --store raw --store-size %d", extra.path, extra.Encoding(), extra.Side(), train.Side())
	}
	named := map[string]int{}
	j.ByIndex = len(extra.classes) == len(names)
	for i, name := range names {
		named[name] = i
		if n, err := strconv.Atoi(name); err == nil && n != i { // a number could be a name or a position
			j.ByIndex = false
		}
	}
	var unknown []string
	var numbers []int
	for _, name := range extra.classes {
		class, ok := named[name]
		if !ok {
			unknown = append(unknown, name)
		}
		n, err := strconv.Atoi(name)
		j.ByIndex = j.ByIndex && err == nil && n >= 0 && n < len(names)
		j.classes, numbers = append(j.classes, class), append(numbers, n)
	}
	if j.ByIndex = j.ByIndex && unknown != nil; j.ByIndex {
		j.classes = numbers
	} else if unknown != nil {
		return fail("it has %d classes, and the dataset lacks %s; use the dataset's class names (%s), or all the numbers from 0 to %d",
			len(extra.classes), plain.Escape(plain.Some(unknown, 3)), plain.Escape(plain.Some(names, 3)), len(names)-1)
	}
	if ram, _ := memory.Of("/"); uint64(extra.Size()) > ram/2 { // read-ahead would evict more than it finds
		_ = unix.Madvise(extra.Records(), unix.MADV_RANDOM)
	}
	return j, nil
}

// locate returns the pack of an image and its index there.
func (j *Joined) locate(id int32) (*Pack, int32) {
	if n := int32(j.train.Len()); id >= n {
		return j.extra, id - n
	}
	return j.train, id
}

func (j *Joined) Len() int          { return j.train.Len() + j.extra.Len() }
func (j *Joined) Side() int         { return j.train.Side() }
func (j *Joined) Classes() []string { return j.train.classes }

// Records is nil, since the images are not contiguous: use Read.
func (j *Joined) Records() []byte { return nil }

// Label returns the class of an image that has passed Check.
func (j *Joined) Label(id int) int {
	p, i := j.locate(int32(id))
	label := p.Label(int(i))
	if p == j.extra && label >= 0 {
		return j.classes[label]
	}
	return label
}

// Check is Pack.Check.
func (j *Joined) Check(ids []int32) error { return j.checkRecords(ids, false) }

// Recheck is Pack.Recheck.
func (j *Joined) Recheck(ids []int32) error { return j.checkRecords(ids, true) }

func (j *Joined) checkRecords(ids []int32, again bool) error {
	var train, extra []int32
	for _, id := range ids {
		if p, i := j.locate(id); p == j.train {
			train = append(train, i)
		} else {
			extra = append(extra, i)
		}
	}
	return cmp.Or(j.train.checkRecords(train, again), j.extra.checkRecords(extra, again))
}

// Read is Pack.Read.
func (j *Joined) Read(ids []int32, to []byte) error {
	for k, id := range ids {
		p, i := j.locate(id)
		if err := p.Read([]int32{i}, to[k*data.ImageBytes(j.Side()):]); err != nil {
			return err
		}
	}
	return nil
}
