package bench

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"mp/cmd/cli"
	"mp/job"
)

func TestEveryNetworkHasItsLikeInPyTorch(t *testing.T) {
	for _, name := range job.ModelNames() {
		if !strings.Contains(torchNetworks, `"`+name+`": `) {
			t.Errorf("networks.py has no network %s to compare with", name)
		}
	}
}

func TestStepsAreComparedInTurn(t *testing.T) {
	log := filepath.Join(t.TempDir(), "order")
	side := func(name, seconds string) func(string) *exec.Cmd {
		return func(spec string) *exec.Cmd {
			return exec.Command("sh", "-c", `echo "$0" >> "$1"; echo "$2"`, name, log, seconds)
		}
	}
	compiled := func(spec string) *exec.Cmd {
		if !strings.Contains(spec, `"compile":true`) {
			t.Errorf("a side that compiles is told %s", spec)
		}
		return side("compiled", "[0.5]")(spec)
	}
	sides := []stepSide{{"mp", false, side("ours", "[0.25, 0.5, 9]")}, {"PyTorch", false, side("torch", "[1]")}, {"torch.compile", true, compiled}}
	rows, err := compareSteps(stepSpec{Model: "m", Mode: "fp32", Batch: 8}, 2, sides)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []Row{{"m fp32", 16, "images/s", 2, "PyTorch 8"}, {"m fp32", 16, "images/s", 1, "torch.compile 16"}} {
		if rows[i] != want {
			t.Errorf("row %d is %+v, want %+v", i, rows[i], want)
		}
	}
	order, err := exec.Command("cat", log).Output()
	if err != nil {
		t.Fatal(err)
	}
	if got, want := strings.Join(strings.Fields(string(order)), " "), "ours torch compiled torch compiled ours"; got != want {
		t.Errorf("processes ran as %s, want %s", got, want)
	}
}

func TestAMeasurementThatFailsIsTold(t *testing.T) {
	for text, script := range map[string]string{
		"ModuleNotFoundError: No module named 'torch'": `echo trace >&2; echo "ModuleNotFoundError: No module named 'torch'" >&2; exit 1`,
		"no list of seconds":                           "echo hello",
	} {
		if _, err := stepSeconds(exec.Command("sh", "-c", script)); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%s gives error %v, want one with %q", script, err, text)
		}
	}
}

func TestBothSidesMeasureAStep(t *testing.T) {
	t.Parallel()
	spec := `{"model": "simplenet", "mode": "channels_last", "batch": 2, "size": 32, "threads": 1, "seconds": 0, "cuda": -1}`
	var out bytes.Buffer
	if err := measureStep(t.Context(), cli.NewEnv(&out, io.Discard, nil), spec); err != nil {
		t.Fatalf("our side: %v", err)
	}
	var seconds []float64
	if err := json.Unmarshal(out.Bytes(), &seconds); err != nil || len(seconds) != 1 || seconds[0] <= 0 {
		t.Errorf("our side prints %q, want a list of one number", out.String())
	}
	python := filepath.Join("..", "..", "build", "venv", "bin", "python")
	if !cli.Exists(python) {
		t.Skip("PyTorch's side needs `make venv`")
	}
	if _, err := stepSeconds(exec.Command(python, "-c", torchNetworks+torchStep, spec)); err != nil {
		t.Errorf("PyTorch's side: %v", err)
	}
}

func TestMeasureOfNonsenseIsBadInput(t *testing.T) {
	if err := measureStep(t.Context(), cli.NewEnv(nil, nil, nil), "{"); !errors.Is(err, job.ErrConfig) {
		t.Errorf("error is %v, want one that wraps job.ErrConfig", err)
	}
}

func TestARankThatCannotJoinSaysWhy(t *testing.T) {
	spec := stepSpec{Model: job.ModelSimpleNet, Mode: modeFP32, CUDA: -1, Batch: 4, Size: 32, Threads: 1, Workers: 2, Shards: 2, Data: t.TempDir(), Dir: t.TempDir()}
	if _, _, err := joinGroup(t.Context(), spec); err == nil || !strings.Contains(err.Error(), "train.pack: no such file") {
		t.Errorf("without packs: error %v, want one that says what is missing", err)
	}
}

// Two ranks train together, on both sides, and each says where its time went.
func TestBothSidesMeasureSeveralWorkers(t *testing.T) {
	t.Parallel()
	images := t.TempDir()
	if err := paintImages(t.Context(), images, 4); err != nil {
		t.Fatal(err)
	}
	spec := stepSpec{Model: job.ModelSimpleNet, Mode: modeChannelsLast, Batch: 4, Size: 32, Threads: 1, CUDA: -1, Workers: 2, Shards: 2, Data: images, Dir: t.TempDir()}
	prints := make([]bytes.Buffer, spec.Workers)
	var ranks errgroup.Group
	for rank := range prints {
		s := spec
		s.Rank, s.Load = rank, true
		ranks.Go(func() error { return measureMember(t.Context(), cli.NewEnv(&prints[rank], io.Discard, nil), s) })
	}
	if err := ranks.Wait(); err != nil {
		t.Fatal(err)
	}
	for rank := range prints {
		var times groupTimes
		if err := json.Unmarshal(prints[rank].Bytes(), &times); err != nil || len(times.Seconds) == 0 || times.Working <= 0 || times.Waited < 0 {
			t.Errorf("rank %d of ours prints %q: %v", rank, prints[rank].String(), err)
		}
	}
	python := filepath.Join("..", "..", "build", "venv", "bin", "python")
	if !cli.Exists(python) {
		t.Skip("PyTorch's side needs `make venv`")
	}
	spec.Dir = ""
	times, err := measureGroup(spec, func(text string) *exec.Cmd {
		var s stepSpec
		if err := json.Unmarshal([]byte(text), &s); err != nil {
			t.Error(err)
		}
		s.Load = s.Rank == 1 // this one takes its images from a file, the other has them in memory
		own, err := json.Marshal(s)
		if err != nil {
			t.Error(err)
		}
		return exec.Command(python, "-c", torchNetworks+torchStep, string(own))
	})
	if err != nil {
		t.Fatalf("PyTorch's side: %v", err)
	}
	for rank, t2 := range times {
		if t2.Working <= 0 {
			t.Errorf("rank %d of PyTorch's: %+v", rank, t2)
		}
	}
}
