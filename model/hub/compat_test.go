package hub

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	"mp/model"
	"mp/run/checkpoint"
)

func TestConversionWithoutStructureIsReplaced(t *testing.T) {
	released, err := checkpoint.Read("../testdata/format1.safetensors")
	if err != nil {
		t.Fatal(err)
	}
	dir := writeModelDir(t, timmConfig, "")
	writeWeights(t, dir, "mobilenetv3_large_100", 3, strings.Clone)
	var notes string
	c := Client{Converted: t.TempDir(), Note: func(text string) { notes += text }}
	get := func(t *testing.T) (path string, state *checkpoint.State, hasStructure bool) {
		t.Helper()
		m, err := c.Get(t.Context(), dir, 0)
		if err != nil {
			t.Fatal(err)
		}
		if state, err = checkpoint.Read(m.Path); err != nil {
			t.Fatal(err)
		}
		g, err := model.ReadGraph(state.Meta.Network)
		if err != nil {
			t.Fatal(err)
		}
		return m.Path, state, g.HasStructure()
	}
	path, current, _ := get(t)
	store := func(t *testing.T, state *checkpoint.State) {
		t.Helper()
		notes = ""
		if err := errors.Join(checkpoint.Export(path, state), os.Remove(path+checksumSuffix), os.Remove(path+warningsSuffix)); err != nil {
			t.Fatal(err)
		}
	}

	t.Run("same tensors", func(t *testing.T) {
		current.Meta.Network = strings.Replace(current.Meta.Network, `"structure"`, `"unknown"`, 1)
		store(t, current)
		if again, _, hasStructure := get(t); again != path || !hasStructure {
			t.Errorf("got %s with structure %t, want %s with one", again, hasStructure, path)
		}
	})
	t.Run("other tensors", func(t *testing.T) {
		store(t, released)
		if _, _, hasStructure := get(t); hasStructure {
			t.Error("the initial weights of earlier runs were replaced")
		}
		if !strings.Contains(notes, keptWarning) {
			t.Errorf("got the notes %q, want a warning", notes)
		}
	})
	t.Run("without Python", func(t *testing.T) {
		store(t, released)
		attempts := 0
		c.Python = func(context.Context, []string, string, ...string) error { attempts++; return errPython }
		for range 2 {
			if err := c.ensureConverted(t.Context(), source{weights: []string{path}}, path, ""); err != nil {
				t.Fatal(err)
			}
		}
		if attempts != 1 {
			t.Errorf("got %d attempts, want 1", attempts)
		}
	})
}
