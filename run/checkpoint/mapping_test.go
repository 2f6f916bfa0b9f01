package checkpoint

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"testing"
)

// Open returns the same state as Read without allocating the tensor data, and still detects
// corruption.
func TestOpenMatchesReadWithoutCopying(t *testing.T) {
	const size = 32 << 20
	s := sampleState(1)
	large := Tensor{Name: "head.weight", DType: F32, Shape: []int64{size / 4}, Data: make([]byte, size)}
	for i := range large.Data {
		large.Data[i] = byte(i % 61)
	}
	s.Model = append(s.Model[:2:2], large, s.Model[2])
	s.Optimizer = append(s.Optimizer, Tensor{Name: "momentum.head.weight", DType: F32, Shape: large.Shape, Data: large.Data})
	dir := t.TempDir()
	paths := []string{filepath.Join(dir, "a.safetensors"), filepath.Join(dir, "a.pth")}
	for _, path := range paths {
		if err := Export(path, s); err != nil {
			t.Fatal(err)
		}
	}
	folder := mustWrite(t, dir, "native", s)
	for _, path := range append(paths, folder) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		opened, err := Open(path)
		runtime.ReadMemStats(&after)
		if err != nil {
			t.Fatal(err)
		}
		if took := after.TotalAlloc - before.TotalAlloc; took > size/8 {
			t.Errorf("opening %s (at least %d bytes) allocated %d bytes", path, size, took)
		}
		for _, tensors := range [][]Tensor{opened.Model, opened.Optimizer} {
			for i := range tensors {
				tensors[i].mapped = nil
			}
		}
		if want := mustRead(t, path); !reflect.DeepEqual(opened.State, want) {
			t.Errorf("%s: Open and Read return different states", path)
		}
		opened.Close()

		damaged := path
		if path == folder {
			damaged = filepath.Join(path, optimizerName)
		}
		if err := flipBit(damaged, size/2); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(path); !errors.Is(err, ErrFormat) {
			t.Errorf("%s with a flipped bit: %v", path, err)
		}
	}
	empty := filepath.Join(dir, "empty.pth")
	if err := os.WriteFile(empty, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(empty); !errors.Is(err, ErrFormat) {
		t.Errorf("an empty file: %v", err)
	}
}
