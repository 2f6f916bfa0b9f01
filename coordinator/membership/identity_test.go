package membership

import (
	"encoding/json"
	"slices"
	"testing"
)

func applyAll(t *testing.T, s *State, commands ...Command) {
	t.Helper()
	for _, c := range commands {
		if r := s.Apply(s.Index+1, c); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
}

const smallSpec = `{"shards":1,"batch-size":4,"epochs":9,"keep-checkpoints":1,"precision":"fp32"}`

func TestJobHasUniqueIDAtEveryLevel(t *testing.T) {
	submit := func(level uint32, time int64) *Job {
		s := &State{Level: level}
		applyAll(t, s, Command{Time: time, Submit: &Submit{Spec: json.RawMessage(smallSpec), Identity: Identity{RandomUID: "drawn", Fingerprint: "f"}}})
		return s.Job("job-1")
	}
	if j := submit(identityLevel, 1); j.UID() != "drawn" || j.Fingerprint != "f" {
		t.Errorf("got %+v, want the submitted identity", j.Identity)
	}
	first, second := submit(identityLevel-1, 1), submit(identityLevel-1, 2)
	if first.RandomUID+first.Fingerprint != "" {
		t.Errorf("below its level, the state has %+v", first.Identity)
	}
	if len(first.UID()) != 32 || first.UID() == second.UID() {
		t.Errorf("job-1 of two clusters has the unique IDs %q and %q", first.UID(), second.UID())
	}
}

func saveCheckpoint(name string, update uint64) []Command {
	path := "checkpoints/" + name + "/manifest.json"
	return []Command{
		{File: &File{Job: "job-1", Node: "a", File: FileState{Path: path, SHA256: "s"}}},
		{Checkpoint: &Checkpoint{Job: "job-1", Name: name, Update: update, Files: []string{path}}},
	}
}

func TestValidatedCheckpointReplacesUnvalidated(t *testing.T) {
	s := &State{Level: Level}
	applyAll(t, s, Command{Submit: &Submit{Spec: json.RawMessage(smallSpec)}})
	applyAll(t, s, slices.Concat(saveCheckpoint("update-00000005-unvalidated", 5), saveCheckpoint("update-00000005", 5))...)
	if kept := s.Job("job-1").Checkpoints; len(kept) != 1 || kept[0].Name != "update-00000005" {
		t.Errorf("kept %+v, want the checkpoint that latest names", kept)
	}
}

func TestAdoptResolvesAutoOptions(t *testing.T) {
	s := &State{Level: Level}
	applyAll(t, s, Command{Submit: &Submit{Spec: json.RawMessage(smallSpec), AutoShards: true, AutoOptions: []string{"precision"}}})
	applyAll(t, s, saveCheckpoint("update-00000001", 1)...)
	path := "checkpoints/update-00000007/manifest.json"
	applyAll(t, s, Command{Adopt: &Adopt{
		Job: "job-1", Node: "a", Files: []FileState{{Path: path, SHA256: "t"}}, Checkpoints: []StoredCheckpoint{{Name: "update-00000007", Update: 7, Files: []string{path}}},
		Shards: 2, Options: map[string]json.RawMessage{"precision": json.RawMessage(`"bf16"`)},
		Data: Dataset{TrainSHA256: "d"}, Binding: Binding{Arithmetic: "avx2"},
	}})
	j := s.Job("job-1")
	if want := `{"batch-size":4,"epochs":9,"keep-checkpoints":1,"precision":"bf16","shards":2}`; string(j.Spec) != want || j.hasAutoOptions() {
		t.Errorf("got %s with automatic options %q, want %s", j.Spec, j.AutoOptions, want)
	}
	if j.checkpointUpdate() != 7 || len(j.Files) != 1 || j.Binding.Arithmetic != "avx2" || j.Data.TrainSHA256 != "d" {
		t.Errorf("got %+v, want only the adopted checkpoint, with its device and dataset", j)
	}
}
