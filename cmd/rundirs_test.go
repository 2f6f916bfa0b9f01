package cmd

import (
	"fmt"
	"maps"
	"mp/data/datatest"
	"mp/internal/exitcode"
	"mp/test/cmdtest"
	"mp/test/testutil"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// runCommands are the commands that take a run, which is runs/first. ui would not return, so it gets a flag that
// it rejects only once it has accepted the run.
func runCommands(coordinator string) map[string]string {
	return map[string]string{
		"show":     "checkpoint show runs/first",
		"convert":  "checkpoint convert runs/first converted.pth",
		"export":   "export runs/first exported.safetensors",
		"evaluate": "evaluate images --checkpoint runs/first --threads 1",
		"predict":  "predict images/val --checkpoint runs/first --threads 1",
		"mistakes": "mistakes images --checkpoint runs/first --threads 1",
		"attack":   "attack images --checkpoint runs/first --attack fgsm --threads 1",
		"explain":  "explain images --checkpoint runs/first --out maps --threads 1",
		"report":   "report runs/first --no-compute --out summary",
		"verify":   "verify runs/first --workers 1",
		"train":    "train images --resume runs/first --epochs 99 --dry-run",
		"submit":   "submit images --resume runs/first --epochs 99 --coordinator " + coordinator,
		"ui":       "ui runs/first --batch-size 0",
	}
}

func TestCommandsAgreeOnRuns(t *testing.T) {
	const (
		weights = "show convert export evaluate predict mistakes attack explain"
		userJob = "model: resnet8\n"
	)
	_, address := cmdtest.StartCoordinator(t, "--runs", t.TempDir(), "--fail-after", "5s")
	commands := runCommands(address)
	for _, c := range []struct {
		name        string
		without     string // entries of the run to delete
		files       map[string]string
		accepting   string
		isRemovable bool
	}{
		{"complete", "", nil, weights + " report verify train submit ui", true},
		{"damaged job", "", map[string]string{"job.yaml": "seed: [7"}, weights + " report ui", true},
		{"damaged log", "", map[string]string{"events.jsonl": "x\n"}, weights + " report train submit ui", true},
		{"no job", "job.yaml", nil, weights + " report train submit", false},
		{"only logs", "job.yaml checkpoints cluster", nil, "report", false},
		{"newer", "", map[string]string{"run.json": `{"version": 99}`}, "ui", false},
		{"dataset with a job", ".", map[string]string{"job.yaml": userJob, "cat/1.png": "x"}, "report train", false},
		{"run of another tool", ".", map[string]string{
			"job.yaml": userJob, "events.jsonl": `{"loss": 1}` + "\n", "metrics.jsonl": "{}\n", "checkpoints/last.pt": "x", "cluster/hosts": "x",
		}, "report train ui", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			unpackRelease(t, "941b02d")
			const dir = "runs/first"
			if err := os.Rename(cmdtest.OnlyMatch(t, "runs/*-muon-finished"), dir); err != nil {
				t.Fatal(err)
			}
			for name := range strings.FieldsSeq(c.without) {
				if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
					t.Fatal(err)
				}
			}
			for name, content := range c.files {
				datatest.WriteFile(t, dir, name, []byte(content))
			}
			for _, name := range slices.Sorted(maps.Keys(commands)) {
				t.Run(name, func(t *testing.T) {
					code, _, stderr := cmdtest.Run(strings.Fields(commands[name])...)
					got := code == exitcode.Done
					switch name {
					case "ui":
						got = strings.Contains(stderr, "--batch-size 0")
					case "verify": // only the release that trained the run can replay it
						got = code != exitcode.BadInput || strings.Contains(stderr, "has consistent logs and checkpoints")
					}
					if want := slices.Contains(strings.Fields(c.accepting), name); got != want {
						t.Errorf("accepted: got %t, want %t; code %d: %s", got, want, code, stderr)
					}
				})
			}
			t.Run("runs", func(t *testing.T) {
				before := testutil.Files(t, dir)
				cmdtest.RunJSON(t, new(struct{}), "runs", "--older-than", "1ns", "--yes")
				if c.isRemovable {
					datatest.WantDirEntries(t, "runs")
					return
				}
				if code, _, stderr := cmdtest.Run("runs", "--remove", "first", "--yes"); code != exitcode.BadInput {
					t.Errorf("--remove: got code %d, want %d: %s", code, exitcode.BadInput, stderr)
				}
				if got := testutil.Files(t, dir); !slices.Equal(got, before) {
					t.Errorf("got files %v, want %v", got, before)
				}
			})
		})
	}
}

func TestRunsOfAllReleasesAreRemovable(t *testing.T) {
	archives, _ := filepath.Glob("testdata/released/*/files.tar.gz")
	for _, archive := range archives {
		release := filepath.Base(filepath.Dir(archive))
		t.Run(release, func(t *testing.T) {
			unpackRelease(t, release)
			dirs, _ := filepath.Glob("*runs/2*")
			// The logs of a cluster's attack are not a run.
			dirs = slices.DeleteFunc(dirs, func(dir string) bool { return strings.HasSuffix(dir, "-attack") })
			if len(dirs) == 0 {
				t.Fatal("the release has no runs")
			}
			for _, dir := range dirs {
				if err := os.Chtimes(filepath.Join(dir, "events.jsonl"), time.Time{}, time.Unix(1, 0)); err != nil { // not active
					t.Fatal(err)
				}
				cmdtest.RunJSON(t, new(struct{}), "runs", "--runs", filepath.Dir(dir), "--remove", dir, "--yes")
				if _, err := os.Lstat(dir); err == nil {
					t.Errorf("%s remains, with %v", dir, testutil.Files(t, dir))
				}
			}
		})
	}
}

// A failure with one of mp's own files means that run.ownPaths lacks a pattern.
func TestRemovingARunKeepsUserFiles(t *testing.T) {
	unpackRelease(t, "941b02d")
	dir := cmdtest.Train(t, strings.Fields("train images --model net.safetensors --epochs 1 --batch-size 4 --shards 1 --workers 1 --threads 1 "+
		"--cpu --runs new --http none --fail-after 30s --json -q")...).Directory
	want := []string{
		"checkpoints/paper/model.safetensors", "cluster/nats/notes.txt", "inputs/mine.pth", "nested/job.yaml", "nested/metrics.jsonl",
		"notes.txt", "pictures/cat.png", "report/pictures/0123456789ab/mine.jpg", "report/pictures/twelve-chars/look-01.jpg", "workers/1/notes.txt",
	}
	for _, name := range want {
		datatest.WriteFile(t, dir, name, []byte("mine"))
	}
	cmdtest.RunJSON(t, new(struct{}), "report", dir, "--threads", "1") // it deletes outdated images
	for _, c := range []struct {
		flag string
		want []string
	}{{"--yes=false", testutil.Files(t, dir)}, {"--yes", want}} {
		t.Run(c.flag, func(t *testing.T) {
			_, stdout, stderr := cmdtest.Run("runs", "--runs", "new", "--remove", dir, "--json", "-q", c.flag)
			cmdtest.WantAll(t, stderr, "keeping your files", "checkpoints/paper/,", "pictures/cat.png")
			cmdtest.WantAll(t, stdout, `"user_files"`, `"nested/"`)
			if got := testutil.Files(t, dir); !slices.Equal(got, c.want) {
				t.Errorf("got files %v, want %v", got, c.want)
			}
		})
	}
}

// Resuming there would replace the user's job file and turn the folder into a run.
func TestAutoResumeSkipsAFolderWithACopiedJob(t *testing.T) {
	unpackRelease(t, "f326a48")
	jobFile := datatest.ReadFile(t, cmdtest.OnlyMatch(t, "runs/*-finished/job.yaml"))
	for name, want := range map[string]bool{"holiday": false, "20260102-030405-unstarted": true} {
		t.Run(name, func(t *testing.T) {
			runs := "runs-" + fmt.Sprint(want)
			datatest.WriteFile(t, runs, name+"/job.yaml", jobFile)
			datatest.WriteFile(t, ".", "mine.yaml", jobFile)
			_, stdout, stderr := cmdtest.Run("train", "--job", "mine.yaml", "--runs", runs, "--resume", "auto", "--dry-run", "--json")
			if got := strings.Contains(stderr, "resuming the newest run"); got != want {
				t.Errorf("resumed: got %t, want %t: %s%s", got, want, stdout, stderr)
			}
		})
	}
}
