package checkpoint

import (
	"bytes"
	"errors"
	"testing"
)

// decodeWithSeeds reads a file with one-byte tensors, whose values are their positions in names.
func decodeWithSeeds(t *testing.T, seeds string, names ...string) (*State, error) {
	t.Helper()
	var tensors []Tensor
	for i, name := range names {
		tensors = append(tensors, Tensor{Name: name, DType: U8, Shape: []int64{1}, Data: []byte{byte(i)}})
	}

	var file bytes.Buffer
	if err := encodeSafetensors(&file, tensors, map[string]string{seedsKey: seeds}); err != nil {
		t.Fatal(err)
	}
	return decodeFile(bytes.NewReader(file.Bytes()), int64(file.Len()))
}

func TestSeedSelectsItsTensors(t *testing.T) {
	state, err := decodeWithSeeds(t, "[0, 1, 10]", "a", "z", "mp.seeds/1/z", "mp.seeds/10/a", "mp.seeds/10/z")
	if err != nil {
		t.Fatal(err)
	}

	for seed, want := range map[uint64][]byte{0: {0, 1}, 1: {0, 2}, 10: {3, 4}, 2: nil} {
		var got []byte
		if selected, ok := state.SelectSeed(seed); ok {
			for _, tensor := range selected.Model {
				got = append(got, tensor.Data...)
			}
		}
		if !bytes.Equal(got, want) {
			t.Errorf("seed %d: got %v, want %v", seed, got, want)
		}
	}
}

func TestCorruptSeedsAreRejected(t *testing.T) {
	for seeds, tensor := range map[string]string{"[-1]": "b", "[0]": "mp.seeds/1/a", "[0, 1]": "mp.seeds/1/b"} {
		if _, err := decodeWithSeeds(t, seeds, "a", tensor); !errors.Is(err, ErrFormat) {
			t.Errorf("seeds %s with %s: got %v, want ErrFormat", seeds, tensor, err)
		}
	}
}
