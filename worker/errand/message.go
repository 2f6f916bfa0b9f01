package errand

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"

	"mp/attack"
	"mp/protocol/mppb"
)

// Part is one piece of an errand: one attack on one batch.
type Part struct {
	Order Order
	Batch
	Pictures Pictures
}

// messages are a part as it travels: its description, then its pixels.
func (p Part) messages(number int) ([]*mppb.ToErrand, error) {
	order, err := json.Marshal(p.Order)
	if err != nil {
		return nil, fmt.Errorf("encode the attack %s: %w", p.Order.Attack, err)
	}
	out := []*mppb.ToErrand{{Message: &mppb.ToErrand_Part{Part: &mppb.AttackPart{
		Number: uint32(number), Order: order, Ids: p.IDs, Labels: p.Labels, Pictures: uint32(max(p.Pictures.First, 0)), AllPictures: p.Pictures.All,
	}}}}
	for _, piece := range pieces(p.Pixels) {
		out = append(out, &mppb.ToErrand{Message: &mppb.ToErrand_Pixels{Pixels: piece}})
	}
	return out, nil
}

// maxPartBytes bounds the pixels of a part.
const maxPartBytes = 1 << 30

// partOf reads the description of a part for some networks, and returns how many bytes of pixels follow.
func partOf(m *mppb.AttackPart, networks int) (p Part, size uint64, err error) {
	p = Part{Batch: Batch{IDs: m.GetIds(), Labels: m.GetLabels()}, Pictures: Pictures{All: m.GetAllPictures(), First: int(m.GetPictures())}}
	if len(p.IDs) == 0 || len(p.Labels) != len(p.IDs) {
		return p, 0, fmt.Errorf("a part of %d images with %d labels", len(p.IDs), len(p.Labels))
	}
	if err := json.Unmarshal(m.Order, &p.Order); err != nil {
		return p, 0, fmt.Errorf("decode the attack request: %w", err)
	}
	if len(p.Order.Inputs) != networks {
		return p, 0, fmt.Errorf("%d input specifications for %d networks", len(p.Order.Inputs), networks)
	}
	for _, in := range p.Order.Inputs {
		if err := in.Validate(); err != nil {
			return p, 0, err
		}
	}
	side := p.Order.Inputs[0].Size
	if size = uint64(len(p.IDs) * 3 * side * side); size > maxPartBytes {
		return p, 0, fmt.Errorf("a batch of %d images of %d px is too large to send: choose a smaller --batch-size", len(p.IDs), side)
	}
	return p, size, nil
}

// messages are what was found of a part, as it travels.
func (f Found) messages(number uint32) ([]*mppb.FromErrand, error) {
	facts, err := json.Marshal(report{f.Diagnostics, f.Rounded, f.Targets, f.L1, f.Smallest})
	if err != nil {
		return nil, fmt.Errorf("encode the attack result: %w", err)
	}
	head := &mppb.AttackFound{
		Number: number, Clean: flat(f.Clean), After: flat(f.After), Linf: f.Linf, L2: f.L2, Queries: uint64(f.Queries), Facts: facts, Seconds: f.Seconds,
		ImageBytes: uint64(4 * len(f.Images)),
	}
	for _, i := range f.Kept {
		head.Kept = append(head.Kept, int32(i))
	}
	out := []*mppb.FromErrand{{Message: &mppb.FromErrand_Found{Found: head}}}
	if len(f.Images) == 0 {
		return out, nil
	}
	text := make([]byte, 0, 4*len(f.Images))
	for _, v := range f.Images {
		text = binary.LittleEndian.AppendUint32(text, math.Float32bits(v))
	}
	for _, p := range pieces(text) {
		out = append(out, &mppb.FromErrand{Message: &mppb.FromErrand_Images{Images: p}})
	}
	return out, nil
}

// foundOf reads what was found of a part; its pictures follow.
func foundOf(m *mppb.AttackFound, p Part) (Found, error) {
	n, in := len(p.IDs), p.Order.Inputs[0]
	f := Found{Linf: m.Linf, L2: m.L2, Queries: int(m.Queries), Seconds: m.Seconds}
	k := len(m.Clean) / n
	if k == 0 || len(m.Clean) != n*k || len(m.After) != n*k || len(f.Linf) != n || len(f.L2) != n {
		return f, fmt.Errorf("the result for %d images has %d and %d classes, %d and %d distances", n, len(m.Clean), len(m.After), len(f.Linf), len(f.L2))
	}
	f.Clean, f.After = rows(m.Clean, k), rows(m.After, k)
	for _, i := range m.Kept {
		if i < 0 || int(i) >= n {
			return f, fmt.Errorf("the result has a picture of image %d of %d", i, n)
		}
		f.Kept = append(f.Kept, int(i))
	}
	if m.ImageBytes != uint64(4*len(f.Kept)*in.Channels*in.Size*in.Size) {
		return f, fmt.Errorf("the result declares %d pictures of %d bytes", len(f.Kept), m.ImageBytes)
	}
	var r report
	if err := json.Unmarshal(m.Facts, &r); err != nil {
		return f, fmt.Errorf("decode the attack result: %w", err)
	}
	all := func(length int) bool { return length == n || length == 0 }
	if len(r.L1) != n || !all(len(r.Rounded)) || !all(len(r.Targets)) || !all(len(r.Smallest)) {
		return f, fmt.Errorf("the result for %d images has %d norms, %d predictions, %d targets and %d radii", n, len(r.L1), len(r.Rounded), len(r.Targets), len(r.Smallest))
	}
	f.Diagnostics, f.Rounded, f.Targets, f.L1, f.Smallest = r.Diagnostics, r.Rounded, r.Targets, r.L1, r.Smallest
	return f, nil
}

// report is what of Found travels as JSON.
type report struct {
	attack.Diagnostics
	Rounded  []int
	Targets  []int64
	L1       []float64
	Smallest []float64
}

// pictures reads the changed images.
func (f *Found) pictures(text []byte) {
	f.Images = make([]float32, len(text)/4)
	for i := range f.Images {
		f.Images[i] = math.Float32frombits(binary.LittleEndian.Uint32(text[4*i:]))
	}
}

func flat(all [][]int) []int32 {
	var out []int32
	for _, row := range all {
		for _, v := range row {
			out = append(out, int32(v))
		}
	}
	return out
}

func rows(flat []int32, k int) [][]int {
	var out [][]int
	for len(flat) > 0 {
		row := make([]int, k)
		for i := range row {
			row[i] = int(flat[i])
		}
		out, flat = append(out, row), flat[k:]
	}
	return out
}
