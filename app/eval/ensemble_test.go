package eval

import (
	"math/rand/v2"
	"slices"
	"testing"

	"mp/data/input"
	"mp/ops"
)

func TestNormalizedInputRoundsAsTheLoader(t *testing.T) {
	const images, size = 3, 17
	random := rand.New(rand.NewPCG(1, 2))
	rgb := make([]byte, images*size*size*3)
	for i := range rgb {
		rgb[i] = byte(random.Uint32())
	}
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()

	for name, in := range map[string]input.Spec{
		"colour": input.Default(size),
		"grey":   {Size: size, Channels: 1, Mean: []float64{0.13}, Std: []float64{0.31}},
	} {
		t.Run(name, func(t *testing.T) {
			var want []float32 // [N S S C]
			for i, v := range rgb {
				if c := i % 3; c < in.Channels {
					mean := float32(255 * float64(float32(in.Mean[c])))
					scale := float32(1 / (255 * float64(float32(in.Std[c]))))
					want = append(want, (float32(v)-mean)*scale)
				}
			}

			var got []float32
			err := d.Do(t.Context(), func(s *ops.Scope) error {
				got = ops.Values[float32](s, s.Contiguous(s.Permute(normalizedInput(s, rgb, in), 0, 2, 3, 1)))
				return s.Err()
			})
			if err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(got, want) {
				t.Errorf("got %d values that start with %v, want %d with %v", len(got), got[:6], len(want), want[:6])
			}
		})
	}
}
