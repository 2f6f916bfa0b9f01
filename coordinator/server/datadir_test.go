package server

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/run/job"
)

// enterFolderWith changes to a new folder with the given empty files. A path that ends in a slash is a directory.
func enterFolderWith(t *testing.T, paths string) {
	t.Helper()
	t.Chdir(t.TempDir())
	for path := range strings.FieldsSeq(paths) {
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if strings.HasSuffix(path, "/") {
			continue
		}
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestFindDataDir(t *testing.T) {
	for _, c := range []struct{ name, files, dir, want string }{
		{"missing", "notes.txt", "coordinator", "coordinator"},
		{"empty volume", "volume/lost+found/", "volume", "volume"},
		{"lost raft log", "d/nats/port d/raft/ d/raft-before-1/raft.db d/.restoring-1/", "d", "d"},
		{"clone", "coordinator/fsm.go", "coordinator", ".mp-coordinator"},
		{"clone, with slashes", "coordinator/fsm.go", "./coordinator/", ".mp-coordinator"},
		{"source folders with the names of state", "coordinator/doc.go coordinator/raft/a.go coordinator/secret/b.go", "coordinator", ".mp-coordinator"},
		{"clone with state", "coordinator/fsm.go .mp-coordinator/raft/raft.db", "coordinator", ".mp-coordinator"},
		{"clone from elsewhere", "mp/coordinator/fsm.go mp/.mp-coordinator/raft/raft.db", "mp/coordinator", "mp/.mp-coordinator"},
		{"other files are gone", ".mp-coordinator/raft/raft.db", "coordinator", ".mp-coordinator"},
		{"another coordinator's state", ".mp-coordinator/raft/raft.db", "second", "second"},
		{"mixed by a release", "coordinator/fsm.go coordinator/raft/raft.db", "coordinator", "coordinator"},
		{"restored by a release", "d/mp.backup d/raft/snapshots/", "d", "d"},
		{"provisioned secret", "d/README d/secret", "d", "d"},
		{"volume with other files", "mnt/coordinator/notes.txt", "mnt/coordinator", "mnt/coordinator/.mp-coordinator"},
		{"the user's .gitignore", "d/.gitignore", "d", "d/.mp-coordinator"},
		{"working directory", "notes.txt", ".", ".mp-coordinator"},
		{"state among other files", "d/notes.txt d/.mp-coordinator/secret", "d", "d/.mp-coordinator"},
	} {
		t.Run(c.name, func(t *testing.T) {
			enterFolderWith(t, c.files)
			for _, when := range []string{"before", "after"} {
				got, err := FindDataDir(c.dir)
				if err != nil {
					t.Fatal(err)
				}
				if got != c.want {
					t.Fatalf("got %s %s its creation, want %s", got, when, c.want)
				}
				if err := HideDataDirFromGit(got); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func TestTwoStatesAreAmbiguous(t *testing.T) {
	enterFolderWith(t, "coordinator/raft/raft.db .mp-coordinator/raft/raft.db")
	if dir, err := FindDataDir(DefaultDataDir); !errors.Is(err, job.ErrConfig) {
		t.Errorf("got %q and error %v, want a configuration error", dir, err)
	}
}

func TestUsersGitignoreIsKept(t *testing.T) {
	enterFolderWith(t, "d/secret d/.gitignore")
	if err := HideDataDirFromGit("d"); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile("d/.gitignore")
	if err != nil {
		t.Fatal(err)
	}
	if len(text) > 0 {
		t.Errorf("the empty file now has %q", text)
	}
}
