package e2e

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	_ "mp/cmd" // a change to the program invalidates cached results
	"mp/internal/process"
	"mp/test/testenv"
	"mp/test/testutil"
)

// program is the path of an mp executable.
type program string

func buildProgram(t *testing.T) program {
	t.Helper()
	path := filepath.Join(t.TempDir(), "mp")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-C", testenv.Root(t), "-buildvcs=false", "-ldflags=-w", "-o", path).CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return program(path)
}

// run runs a command and decodes its JSON output into result, unless that is nil.
func (p program) run(t *testing.T, result any, line string) {
	t.Helper()
	var stderr bytes.Buffer
	c := exec.CommandContext(t.Context(), string(p), strings.Fields(line+" --json")...)
	c.Env = process.ChildEnv(os.Environ())
	c.Stderr = &stderr
	out, err := c.Output()
	if err == nil && result != nil {
		err = json.Unmarshal(out, result)
	}
	if err != nil {
		t.Fatalf("mp %s: %v\n%s%s", line, err, out, &stderr)
	}
}

// start runs a command until the test ends.
func (p program) start(t *testing.T, line string) *process.Process {
	t.Helper()
	child, err := process.Start(process.Config{Name: line, Program: string(p), Args: strings.Fields(line), Log: filepath.Join(t.TempDir(), "log")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		child.Signal(syscall.SIGKILL)
		<-child.Done
		if t.Failed() {
			t.Logf("mp %s:\n%s", line, strings.Join(process.LastLines(child.Log, 20), "\n"))
		}
	})
	return child
}

const jobOptions = " images --cpu --model resnet8 --image-size 32 --precision fp32 --shards 2 --threads 1 --batch-size 16 --epochs 6" +
	" --adversarial pgd --adv-eps 2/255 --adv-steps 2 --adv-watch-images 8 --pictures=false"

// trainThroughFault trains on two workers, kills one during the job, and fetches the run into "fetched".
func trainThroughFault(t *testing.T, mp program) {
	address := testutil.FreeAddress(t)
	cluster := " --coordinator " + address
	coordinator := mp.start(t, "coordinator --http none --data-dir coordinator --runs cluster-runs --expect-workers 2 --fail-after 20s --listen "+address)
	testutil.WaitUntil(t, "the coordinator listens", func() bool {
		return strings.Contains(strings.Join(process.LastLines(coordinator.Log, 20), "\n"), address)
	})
	mp.start(t, "worker --cpu --slot 0 --threads 1"+cluster)
	victim := mp.start(t, "worker --cpu --slot 1 --threads 1 --restart=false"+cluster)
	mp.run(t, nil, "submit"+jobOptions+cluster)

	var shown struct {
		Job struct {
			State           string
			Update, Workers int
		}
	}
	testutil.WaitUntil(t, "both workers train", func() bool {
		mp.run(t, &shown, "jobs show 1"+cluster)
		if state := shown.Job.State; state == "done" || state == "failed" {
			t.Fatalf("the job is %s before the fault", state)
		}
		return shown.Job.Workers == 2 && shown.Job.Update > 0
	})
	victim.Signal(syscall.SIGKILL)
	mp.run(t, nil, "watch 1"+cluster)
	mp.run(t, nil, "jobs fetch 1 --out fetched"+cluster)
}

func TestMainJob(t *testing.T) {
	mp := buildProgram(t)
	t.Chdir(t.TempDir())
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	mp.run(t, nil, "data synth images --classes 4 --train-images 400 --val-images 100")
	trainThroughFault(t, mp)

	t.Run("the weights are those of one undisturbed worker", func(t *testing.T) {
		var got, want struct{ SHA256 string }
		mp.run(t, &got, "checkpoint show fetched")
		mp.run(t, &want, "train --workers 1 --http none"+jobOptions)
		if want.SHA256 == "" {
			t.Fatal("mp train printed no digest")
		}
		if got != want {
			t.Errorf("got weights %s, want %s", got.SHA256, want.SHA256)
		}
	})
	t.Run("the model has learned", func(t *testing.T) {
		var clean struct{ Top1 float64 }
		if mp.run(t, &clean, "evaluate images --checkpoint fetched --weights last"); clean.Top1 < 45 {
			t.Errorf("got top-1 %.1f %% on four classes, want at least 45", clean.Top1)
		}
	})
	t.Run("a strong attack fools it", func(t *testing.T) {
		mp.run(t, nil, "attack images --checkpoint fetched --weights last --attack pgd --eps 64/255 --images 40 --save attacked.safetensors")
		var attacked struct{ Top1 float64 }
		if mp.run(t, &attacked, "evaluate images --checkpoint fetched --weights last --on attacked.safetensors"); attacked.Top1 > 20 {
			t.Errorf("got top-1 %.1f %% under attack, want at most 20", attacked.Top1)
		}
	})
}
