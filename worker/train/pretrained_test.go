package train_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"mp/model"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/testjob"
	"mp/worker/train"
)

// --init matches the rows of the head by class name, and --resume rejects different classes.
func TestClassesAreMatchedByName(t *testing.T) {
	spec, packs := testjob.Cheap(t), testjob.Images(t)
	first := newReplica(t, spec, packs)
	now, err := first.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	classes := slices.Clone(now.State.Meta.Images.Classes)
	write := func(names []string) string {
		state := *now.State
		state.Meta.Images.Classes = names
		path, err := checkpoint.Write(t.TempDir(), "network", &state)
		if err != nil {
			t.Fatal(err)
		}
		return path
	}
	head := func(r *train.Replica) []float32 {
		s, err := r.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		a, ok := checkpoint.Find(s.State.Model, model.Head(spec.Model, nil)+".weight")
		if !ok {
			t.Fatal("the network has no last layer")
		}
		return a.Float32s()
	}
	want := head(first)
	row := len(want) / len(classes)

	swapped := slices.Clone(classes)
	swapped[0], swapped[1] = swapped[1], swapped[0]
	spec.Seed++
	spec.Init = write(swapped)
	got := head(newReplica(t, spec, packs))
	if !slices.Equal(got[:row], want[row:2*row]) || !slices.Equal(got[row:2*row], want[:row]) || !slices.Equal(got[2*row:], want[2*row:]) {
		t.Error("the head's rows were not reordered by class name")
	}
	spec.Init = write(append([]string{"moon"}, classes[1:]...))
	got = head(newReplica(t, spec, packs))
	if slices.Equal(got[:row], want[:row]) || !slices.Equal(got[row:], want[row:]) {
		t.Error("with one new class, want a new row for it and the saved rows for the others")
	}
	spec.Init, spec.Resume = "", write(swapped)
	if _, err := tryReplica(t, spec, packs); !errors.Is(err, job.ErrConfig) || !strings.Contains(err.Error(), "in a different order") {
		t.Errorf("resume with reordered classes: got %v, want job.ErrConfig", err)
	}
}
