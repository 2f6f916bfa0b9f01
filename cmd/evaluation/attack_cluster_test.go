package evaluation

import (
	"context"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"

	"mp/app/eval/adversarial"
	"mp/internal/exitcode"
	"mp/internal/fspath"
	"mp/test/cmdtest"
	"mp/test/testcluster"
	"mp/worker"
)

// attackOutput is the output of `mp attack` without timings: the result rows, the saved adversarial
// set and the plots.
type attackOutput struct {
	result adversarial.Result
	files  map[string]string
}

func runAttack(t *testing.T, args ...string) attackOutput {
	t.Helper()
	out := t.TempDir()
	code, stdout, stderr := cmdtest.Run(append([]string{"attack"}, append(args, "--out", filepath.Join(out, "pictures"), "--save", filepath.Join(out, "set.safetensors"), "--json")...)...)
	if code != exitcode.Done {
		t.Fatalf("%v: code %d, %s", args, code, stderr)
	}
	got := attackOutput{files: map[string]string{}}
	if err := json.Unmarshal([]byte(stdout), &got.result); err != nil {
		t.Fatal(err)
	}
	for _, rows := range [][]adversarial.Row{got.result.Rows, got.result.Curve} {
		for i := range rows {
			rows[i].Seconds = 0
		}
	}
	for _, name := range []string{"set.safetensors", "pictures/pgd.png", "pictures/curve-eps.png"} {
		text, err := os.ReadFile(filepath.Join(out, name))
		if err != nil {
			t.Fatal(err)
		}
		got.files[name] = string(text)
	}
	return got
}

// An attack gives the same output locally and on clusters of one, two and three workers, even if a
// worker crashes.
func TestClusterAttackMatchesLocal(t *testing.T) {
	t.Parallel()
	k := testcluster.New(t, testcluster.Config{})
	weights, other := writeUntrainedModel(t, filepath.Join(t.TempDir(), "net.safetensors"), 4), writeUntrainedModel(t, filepath.Join(t.TempDir(), "surrogate.safetensors"), 4)
	args := []string{k.DataDir(), "--checkpoint", weights, "--surrogate", other, "--attack", "pgd", "--steps", "1", "--curve", "eps", "--points", "2/255", "--images", "9", "-b", "2", "--threads", "1"}
	want := runAttack(t, args...)
	if len(want.result.Rows) != 1 || len(want.result.Curve) != 1 || want.result.Rows[0].Images != 9 || len(want.result.Rows[0].PerClass) < 2 {
		t.Fatalf("%+v", want.result)
	}
	args = append(args, "--mean", "0.5,0.5,0.5", "--std", "0.25,0.25,0.25") // not ImageNet's normalization
	plain := want
	if want = runAttack(t, args...); reflect.DeepEqual(want, plain) {
		t.Error("--mean and --std change nothing")
	}
	args = append(args, "--coordinator", k.Addresses())
	checkSameOutput := func(name string) {
		t.Helper()
		if got := runAttack(t, args...); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: rows or files differ:\n%+v\n%+v", name, got.result, want.result)
		}
	}
	k.StartWorker("1")
	k.WaitForWorkers(1)
	checkSameOutput("one worker")
	k.StartWorker("2")
	k.WaitForWorkers(2)
	checkSameOutput("two workers")
	var third atomic.Pointer[testcluster.Worker]
	crash := &logTrigger{Handler: slog.DiscardHandler, text: "remote attack started", call: func() {
		if w := third.Load(); w != nil {
			w.Crash()
		}
	}}
	third.Store(k.StartWorker("3", func(c *worker.Config) { c.Logger = slog.New(crash) }))
	k.WaitForWorkers(3)
	checkSameOutput("three workers, one of which crashes")
	if !crash.called.Load() {
		t.Error("the third worker received no batch, so it never crashed")
	}
}

// logTrigger is a slog.Handler that runs call the first time a message contains text.
type logTrigger struct {
	slog.Handler
	text   string
	call   func()
	called atomic.Bool
}

func (h *logTrigger) Enabled(context.Context, slog.Level) bool { return true }

func (h *logTrigger) Handle(_ context.Context, r slog.Record) error {
	if strings.Contains(r.Message, h.text) && !h.called.Swap(true) {
		h.call()
	}
	return nil
}

func TestClusterAttackErrors(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	k := testcluster.New(t, testcluster.Config{})
	out := filepath.Join(t.TempDir(), "out")
	args := func(more ...string) []string {
		return append([]string{"attack", dir, "--checkpoint", weights, "--attack", "fgsm", "--coordinator", k.Addresses(), "--wait", "5m", "--out", out}, more...)
	}
	if code, _, stderr := cmdtest.Run(args("--device", "cpu")...); code != exitcode.BadInput || !strings.Contains(stderr, "--device") {
		t.Errorf("--device with --coordinator: code %d, %q", code, stderr)
	}
	var code int
	var stderr string
	for _, wait := range []string{"1s", "10s", "100s"} { // a busy machine takes longer to find the coordinator
		if code, _, stderr = cmdtest.Run(args("--wait", wait)...); !strings.Contains(stderr, "cannot reach a coordinator") {
			break
		}
	}
	if code != exitcode.Failed || !strings.Contains(stderr, "the cluster has no workers") {
		t.Errorf("no worker: code %d, %q", code, stderr)
	}
	if fspath.Exists(out) {
		t.Error("a rejected attack created the output directory")
	}
	k.StartWorker("1")
	k.WaitForWorkers(1)
	if code, _, stderr := cmdtest.Run(args("--val-size", "32")...); code != exitcode.Done {
		t.Errorf("images that the workers do not have: code %d, %q", code, stderr)
	}
}
