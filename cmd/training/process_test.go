package training

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/app/eval"
	"mp/app/localcluster"
	"mp/internal/exitcode"
	"mp/internal/process"
	"mp/run/checkpoint"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// startTraining starts training in a child process and returns once the run has a complete
// checkpoint. The process may have exited by then.
func startTraining(t *testing.T, args ...string) (p *process.Process, run string) {
	t.Helper()
	return startTrainingIn(t, filepath.Join(t.TempDir(), "runs"), args...)
}

// startTrainingIn is like startTraining, with the run directory under runs.
func startTrainingIn(t *testing.T, runs string, args ...string) (p *process.Process, run string) {
	t.Helper()
	p, err := process.Start(process.Config{Name: "mp train", Program: os.Args[0], Args: append(args, "--runs", runs), Log: filepath.Join(t.TempDir(), "train.log"),
		ExtraEnv: slices.DeleteFunc(os.Environ(), func(v string) bool { return !strings.HasPrefix(v, "AWS_") })})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Signal(syscall.SIGKILL); <-p.Done })
	testutil.WaitUntil(t, "there is a checkpoint", func() bool {
		found, _ := filepath.Glob(filepath.Join(runs, "*"))
		if len(found) == 0 {
			return false
		}
		run = found[len(found)-1]
		if _, _, err := checkpoint.Latest(run); err == nil {
			return true
		}
		if cmdtest.HasExited(p) {
			t.Fatalf("training exited: %s\n%s", p.Cause, strings.Join(process.LastLines(p.Log, 20), "\n"))
		}
		return false
	})
	return p, run
}

// interruptTraining starts training, calls inject after the first checkpoint, and waits for the process to exit. It retries if
// tookEffect reports that training finished before the fault.
func interruptTraining(t *testing.T, args []string, inject func(p *process.Process, run string),
	tookEffect func(p *process.Process) bool) (p *process.Process, run string) {
	t.Helper()
	for range 20 {
		p, run = startTraining(t, args...)
		inject(p, run)
		<-p.Done
		if tookEffect(p) {
			return p, run
		}
		t.Log("training finished before the fault; retrying")
	}
	t.Fatalf("training always finished before the fault:\n%s", strings.Join(process.LastLines(p.Log, 20), "\n"))
	return nil, ""
}

// exitedEarly reports whether training exited without finishing.
func exitedEarly(p *process.Process) bool { return p.Code != exitcode.Done }

// reportedFaults reports whether the result counts a fault. Without a result, it reports whether
// training failed.
func reportedFaults(p *process.Process) bool {
	var r localcluster.Result
	for _, line := range process.LastLines(p.Log, 20) {
		if json.Unmarshal([]byte(line), &r) == nil {
			return r.Faults > 0
		}
	}
	return p.Code != exitcode.Done
}

// childPIDs lists the child processes of pid.
func childPIDs(pid int) []int {
	tasks, _ := filepath.Glob("/proc/" + strconv.Itoa(pid) + "/task/*/children")
	var all []int
	for _, task := range tasks {
		text, _ := os.ReadFile(task)
		for word := range strings.FieldsSeq(string(text)) {
			if child, err := strconv.Atoi(word); err == nil {
				all = append(all, child)
			}
		}
	}
	return all
}

// A run that is killed, stopped or loses a worker ends with the weights of an uninterrupted run,
// with any number of workers.
func TestRunsRecoverFromFaults(t *testing.T) {
	t.Parallel()
	args, _ := cmdtest.ShortTrainArgs(t)
	want := cmdtest.Train(t, append(args, "--workers", "1")...)
	code, stdout, stderr := cmdtest.Run("evaluate", args[1], "--checkpoint", want.Directory, "--json")
	var score eval.Result
	if err := json.Unmarshal([]byte(stdout), &score); code != 0 || err != nil || score.Top1 != want.BestTop1 {
		t.Errorf("evaluate exited with %d, %s, %s; want top-1 %g", code, stdout, stderr, want.BestTop1)
	}
	args = append(args, "--pictures=false") // sample images do not affect the weights
	checkSame := func(t *testing.T, got localcluster.Result) {
		t.Helper()
		if got.SHA256 != want.SHA256 || got.OptimizerSHA256 != want.OptimizerSHA256 || got.BestTop1 != want.BestTop1 || got.SHA256 == "" {
			t.Errorf("got %+v\nwant %+v", got, want)
		}
	}
	t.Run("two workers", func(t *testing.T) {
		t.Parallel()
		checkSame(t, cmdtest.Train(t, append(slices.Clone(args), "--workers", "2")...))
	})
	for _, c := range []struct {
		name, workers string
		inject        func(p *process.Process)
		tookEffect    func(p *process.Process) bool
		code          int
	}{
		{"killed, one worker", "1", func(p *process.Process) { p.Signal(syscall.SIGKILL) }, exitedEarly, -1},
		{"killed, two workers", "2", func(p *process.Process) { p.Signal(syscall.SIGKILL) }, exitedEarly, -1},
		{"terminated", "2", func(p *process.Process) { p.Signal(syscall.SIGTERM) }, exitedEarly, exitcode.Drained},
		{"hung up", "1", func(p *process.Process) { p.Signal(syscall.SIGHUP) }, exitedEarly, exitcode.Drained},
		{"two signals", "1", func(p *process.Process) { // as `timeout` and schedulers do
			p.Signal(syscall.SIGUSR1)
			time.Sleep(10 * time.Millisecond)
			p.Signal(syscall.SIGTERM)
		}, exitedEarly, exitcode.Drained},
		{"a worker killed", "2", func(p *process.Process) {
			if all := childPIDs(p.Pid); len(all) > 0 {
				_ = syscall.Kill(all[0], syscall.SIGKILL)
			}
		}, reportedFaults, exitcode.Done},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			if c.name == "hung up" && signal.Ignored(syscall.SIGHUP) {
				t.Skip("SIGHUP is ignored under nohup, also by child processes")
			}
			address := testutil.FreeAddress(t)
			var children []int
			p, run := interruptTraining(t, append(slices.Clone(args), "--workers", c.workers, "--monitor", address), func(p *process.Process, _ string) {
				for page, want := range map[string]string{"metrics": `mp_update{run="`, "readyz": ""} {
					r, err := http.Get("http://" + address + "/" + page)
					if err != nil {
						if !cmdtest.HasExited(p) {
							t.Errorf("during training: %v", err)
						}
						return
					}
					text, err := io.ReadAll(r.Body)
					r.Body.Close()
					if err == nil && (r.StatusCode != http.StatusOK || !strings.Contains(string(text), want)) {
						t.Errorf("during training, %s returned %d, %s; want %s", page, r.StatusCode, text, want)
					}
				}
				if children = childPIDs(p.Pid); len(children) == 0 && !cmdtest.HasExited(p) {
					t.Errorf("training has no children")
				}
				c.inject(p)
			}, c.tookEffect)
			if p.Code != c.code {
				t.Errorf("training exited with %d (%s), want %d:\n%s", p.Code, p.Cause, c.code, strings.Join(process.LastLines(p.Log, 20), "\n"))
			}
			testutil.WaitUntil(t, "the workers are gone", func() bool {
				for _, child := range children {
					if syscall.Kill(child, 0) == nil && !testutil.HasExited(child) {
						return false
					}
				}
				return true
			})
			checkSame(t, cmdtest.Train(t, "train", "--resume", run, "--workers", c.workers, "--json"))
		})
	}
}
