package bench

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"mp/ops"
	"mp/run/job"
	"mp/test/testenv"
)

// withImages returns spec with synthetic data and a rendezvous directory.
func withImages(t *testing.T, spec stepSpec) stepSpec {
	t.Helper()
	if err := spec.generateData(t.Context(), benchClasses); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(spec.Data) })
	spec.Dir = t.TempDir()
	return spec
}

// cpuHost returns what a child process needs to measure on the CPU.
func cpuHost(stdout io.Writer) Host {
	return Host{
		Stdout:      stdout,
		ConfineNCCL: func() error { return nil },
		OpenDevice: func(_ string, threads int) (*ops.Device, error) {
			return ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: threads})
		},
	}
}

// measureInProcess runs MeasureStep in this process.
func measureInProcess(t *testing.T, spec stepSpec) (got timings) {
	var out bytes.Buffer
	text, err := json.Marshal(spec)
	if err == nil {
		err = MeasureStep(t.Context(), cpuHost(&out), string(text), nil)
	}
	if err = errors.Join(err, json.Unmarshal(out.Bytes(), &got)); err != nil {
		t.Errorf("measure %s: %v", text, err)
	}
	return got
}

func TestEveryModelHasPyTorchBaseline(t *testing.T) {
	for _, name := range job.ModelNames() {
		if !strings.Contains(torchNetworks, `"`+name+`": `) {
			t.Errorf("networks.py has no network %s to compare with", name)
		}
	}
}

func TestStepVariantsAlternate(t *testing.T) {
	log := filepath.Join(t.TempDir(), "order")
	prints := func(name, seconds string) *exec.Cmd {
		return exec.Command("sh", "-c", `echo "$0" >> "$1"; echo "$2"`, name, log, `{"cpu": 4, "seconds": `+seconds+`}`)
	}
	ours := func(string) *exec.Cmd { return prints("ours", "[0.25, 0.5, 9]") }
	torch := func(string) *exec.Cmd { return prints("torch", "[1]") }
	o, spec := StepOptions{Repetitions: 2}, stepSpec{Model: "m", Mode: "fp32", Batch: 8}
	rows, err := o.compareProcess(spec, ours, torch)
	if err != nil {
		t.Fatal(err)
	}
	if want := (Row{"m fp32", 16, "images/s", 2, "PyTorch 8"}); rows[0] != want {
		t.Errorf("got %+v, want %+v", rows[0], want)
	}
	order, err := exec.Command("cat", log).Output()
	if err != nil {
		t.Fatal(err)
	}
	if got, want := strings.Join(strings.Fields(string(order)), " "), "ours torch torch ours"; got != want {
		t.Errorf("processes ran as %s, want %s", got, want)
	}
	o.ByCPU = true
	if rows, err := o.compareProcess(spec, ours, torch); err != nil || rows[0] != (Row{"m fp32", 2, "images/s", 1, "PyTorch 2"}) {
		t.Errorf("by CPU time: got %+v, %v", rows, err)
	}
}

func TestMeasurementFailureIsReported(t *testing.T) {
	for text, script := range map[string]string{
		"ModuleNotFoundError: No module named 'torch'": `echo trace >&2; echo "ModuleNotFoundError: No module named 'torch'" >&2; exit 1`,
		"printed no timings":                           "echo hello",
	} {
		failing := variant{command: func(string) *exec.Cmd { return exec.Command("sh", "-c", script) }}
		if _, err := failing.measure(); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%s gives error %v, want one with %q", script, err, text)
		}
	}
}

func TestMeasureStepInMPAndPyTorch(t *testing.T) {
	t.Parallel()
	spec := withImages(t, stepSpec{Model: job.ModelSimpleNet, Mode: ModeChannelsLast, Batch: 2, Size: 32, Threads: 1, CUDA: -1})
	if got := measureInProcess(t, spec); len(got.Seconds) != 1 || got.Seconds[0] <= 0 {
		t.Errorf("mp's side: got %+v, want one step", got)
	}
	python := testenv.Python(t)
	if _, err := newPeer("PyTorch", spec, (&Python{Interpreter: python}).scriptCommand(t.Context(), torchStep)).measure(); err != nil {
		t.Errorf("PyTorch's side: %v", err)
	}
}

func TestMeasureStepRejectsInvalidJSON(t *testing.T) {
	if err := MeasureStep(t.Context(), cpuHost(io.Discard), "{", nil); !errors.Is(err, job.ErrConfig) {
		t.Errorf("error is %v, want one that wraps job.ErrConfig", err)
	}
}

func TestJoinGroupReportsMissingPack(t *testing.T) {
	spec := stepSpec{Model: job.ModelSimpleNet, Mode: ModeFP32, CUDA: -1, Batch: 4, Size: 32, Threads: 1, Workers: 2, Shards: 2, Data: t.TempDir(), Dir: t.TempDir()}
	if _, _, err := joinGroup(t.Context(), cpuHost(io.Discard), spec); err == nil || !strings.Contains(err.Error(), "train.pack: no such file") {
		t.Errorf("without packs: error %v, want one that names the missing file", err)
	}
}

// Two ranks train together, in mp and in PyTorch, and each reports its communication time.
func TestMeasureTwoWorkersInMPAndPyTorch(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	spec := withImages(t, stepSpec{Model: job.ModelSimpleNet, Mode: ModeChannelsLast, Batch: 4, Size: 32, Threads: 1, CUDA: -1, Workers: 2, Shards: 2})
	var ranks sync.WaitGroup
	for rank := range spec.Workers {
		s := spec
		s.Rank, s.LoadData = rank, true
		ranks.Go(func() {
			if got := measureInProcess(t, s); len(got.Seconds) == 0 || got.Working <= 0 || got.Waited < 0 {
				t.Errorf("mp's rank %d: got %+v", rank, got)
			}
		})
	}
	ranks.Wait()
	python := testenv.Python(t)
	spec.Dir = ""
	times, err := newPeer("DDP", spec, func(text string) *exec.Cmd {
		var s stepSpec
		if err := json.Unmarshal([]byte(text), &s); err != nil {
			t.Error(err)
		}
		s.LoadData = s.Rank == 1 // rank 1 loads images from a file, rank 0 has them in memory
		own, err := json.Marshal(s)
		if err != nil {
			t.Error(err)
		}
		return exec.Command(python, "-c", torchNetworks+torchStep, string(own))
	}).measure()
	if err != nil {
		t.Fatalf("PyTorch's side: %v", err)
	}
	for rank, t2 := range times {
		if t2.Working <= 0 {
			t.Errorf("rank %d of PyTorch's: %+v", rank, t2)
		}
	}
}
