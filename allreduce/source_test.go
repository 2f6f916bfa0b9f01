package allreduce_test

import (
	"errors"
	"math"
	"math/rand/v2"
	"testing"

	"mp/allreduce"
	"mp/allreduce/inproc"
)

// fakeDevice is a Source with its own vectors. The method that fail names returns errDevice.
type fakeDevice struct {
	vectors [][]float32
	fail    string
}

var errDevice = errors.New("the device is gone")

func (d *fakeDevice) injectedError(method string) error {
	if d.fail == method {
		return errDevice
	}
	return nil
}

func (d *fakeDevice) Exponents(exponents []byte, lo, hi int) error {
	for _, v := range d.vectors {
		allreduce.Kernels{}.WithDefaults().Exponents(exponents, v[lo:hi])
	}
	return d.injectedError("exponents")
}

func (d *fakeDevice) SetExponents([]byte, int, int, int) error { return d.injectedError("scale") }

func (d *fakeDevice) Quantize(q []int32, exponents []byte, lo, bits int) error {
	clear(q)
	for _, v := range d.vectors {
		allreduce.Kernels{}.WithDefaults().Quantize(q, v[lo:lo+len(q)], exponents, bits, 0, true)
	}
	return d.injectedError("quantise")
}

func (d *fakeDevice) Vector(i int) ([]float32, error) { return d.vectors[i], d.injectedError("vector") }

// useDeviceOnOddRanks returns a function that moves the vectors of odd ranks to a fakeDevice.
func useDeviceOnOddRanks(fail string) func(member int, t *allreduce.Terms) {
	return func(m int, t *allreduce.Terms) {
		t.Bucket = 3 * allreduce.Block
		if m%2 == 1 {
			t.Source, t.Vectors = &fakeDevice{t.Vectors, fail}, nil
		}
	}
}

// Results and errors do not depend on whether a member uses a Source.
func TestSumWithSource(t *testing.T) {
	r := rand.New(rand.NewPCG(11, 3))
	const shards, members = 5, 3
	vectors := randomGradients(r, shards, 20*allreduce.Block+5)
	assignment := [][]int{{0}, {3, 1}, {2, 4}}
	want := referenceSum(vectors)
	outs, errs := sumOnAll(inproc.New(members), assignment, vectors, useDeviceOnOddRanks(""))
	for m := range members {
		if errs[m] != nil || !equalBits(outs[m], want) {
			t.Errorf("member %d: got error %v or a result that differs from the reference", m, errs[m])
		}
	}
	for _, fail := range []string{"exponents", "scale", "quantise"} {
		_, errs := sumOnAll(inproc.New(members), assignment, vectors, useDeviceOnOddRanks(fail))
		if !errors.Is(errs[1], errDevice) || errs[0] == nil || errs[2] == nil {
			t.Errorf("%s fails on member 1: got errors %v", fail, errs)
		}
	}
	vectors[1][700] = float32(math.Inf(1))
	_, errs = sumOnAll(inproc.New(members), assignment, vectors, useDeviceOnOddRanks(""))
	for m, err := range errs {
		var found *allreduce.NotFiniteError
		want := allreduce.NotFiniteError{Rank: 1, Shard: 1, Element: 700}
		if !errors.As(err, &found) || *found != want {
			t.Errorf("member %d: error %v, want element 700 of rank 1's shard 1", m, err)
		}
	}
	_, errs = sumOnAll(inproc.New(members), assignment, vectors, useDeviceOnOddRanks("vector"))
	if !errors.Is(errs[1], errDevice) || errs[0] == nil {
		t.Errorf("Vector fails on member 1: got errors %v", errs)
	}
}
