package sequences

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mp/internal/atomicfile"
	"mp/internal/process"
	"mp/run/checkpoint"
)

// saveCheckpointEnv makes a child only save a checkpoint, in the directory that the variable names.
const saveCheckpointEnv = "SEQUENCES_TEST_SAVE_CHECKPOINT"

// saveCheckpoint runs in the child.
func saveCheckpoint(dir string) error {
	state := &checkpoint.State{Model: []checkpoint.Tensor{checkpoint.FromFloat32s("w", []int64{1}, []float32{1})}}
	if _, err := checkpoint.Write(dir, "update-1", state); err != nil {
		return err
	}
	return checkpoint.SetLatest(dir, "update-1")
}

// Only a power failure would reveal a missing fsync, so this test observes the system calls.
func TestCheckpointIsDurableBeforeItIsVisible(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	temporary := regexp.MustCompile(regexp.QuoteMeta(atomicfile.TempPrefix) + `\w+`)
	var got []string
	d := &disk{onSync: func(path string) {
		entries, _ := os.ReadDir(dir) // a failure shows as a difference below
		var names []string
		for _, e := range entries {
			names = append(names, e.Name())
		}
		got = append(got, temporary.ReplaceAllString("."+path+" with "+strings.Join(names, ", "), "TEMP"))
	}}
	child, err := d.start(process.Config{Program: program, ExtraEnv: []string{saveCheckpointEnv + "=" + dir}}, dir)
	if err != nil {
		t.Fatal(err)
	}
	<-child.Done
	if child.Code != 0 {
		t.Fatalf("the child exited with %d", child.Code)
	}

	want := []string{
		"./TEMP/model.safetensors with TEMP",
		"./TEMP/manifest.json with TEMP",
		"./TEMP with TEMP",
		". with update-1",
		"./TEMP with TEMP, update-1", // the pointer
		". with latest, update-1",
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !slices.Equal(got, want) {
		t.Errorf("got the fsyncs\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
