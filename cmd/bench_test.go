package cmd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"image"
	"image/png"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/app/bench"
	"mp/internal/exitcode"
	"mp/run/result"
	"mp/test/cmdtest"
	"mp/test/testenv"
)

func TestBenchStepRejectsInvalidFlags(t *testing.T) {
	for _, args := range [][]string{
		{"--mode", "fp8"},
		{"--batch-size", "0"},
		{"--device", "gpu"},
		{"--python", "/nowhere/python"},
		{"--workers", "1"},
		{"--workers", "3"}, // the batch of 64 is not divisible by 3
		{"--workers", "2", "--shards", "1"},
		{"--workers", "2", "--device", "0"},
		{"--data-path"},
	} {
		var out, stderr bytes.Buffer
		if code := Main(append([]string{"bench", "step"}, args...), &out, &stderr); code != exitcode.BadInput {
			t.Errorf("mp bench step %s: exit code %d, want %d: %s", strings.Join(args, " "), code, exitcode.BadInput, stderr.String())
		}
	}
}

// The profiled operations add up to the step time, and have the expected call counts.
func TestBenchStepProfile(t *testing.T) {
	t.Parallel()
	code, stdout, stderr := cmdtest.Run("bench", "step", "--profile", "--model", "simplenet", "--mode", "channels_last", "--batch-size", "2", "--image-size", "32", "--threads", "1", "--json")
	var all []bench.StepProfile
	if err := json.Unmarshal([]byte(stdout), &all); code != exitcode.Done || err != nil || len(all) != 1 {
		t.Fatalf("exited with %d, %q, %s", code, stdout, stderr)
	}
	sum, calls := 0.0, map[string]float64{}
	for _, c := range all[0].Costs {
		sum += c.Seconds
		calls[c.Name] = c.Calls
	}
	if relErr := math.Abs(sum/all[0].Seconds - 1); relErr > .01 {
		t.Errorf("operations take %g s of a step of %g s", sum, all[0].Seconds)
	}
	forward, backward := calls["aten::convolution"]+calls["mp::winograd"], calls["aten::convolution_backward"]+calls["mp::winograd_backward"]
	if forward != 7 || backward != 7 || calls["mp::update"] != 1 {
		t.Errorf("calls per step: %v; want 7 forward and 7 backward convolutions, and 1 update", calls)
	}
	if code, _, stderr := cmdtest.Run("bench", "step", "--profile", "--workers", "2"); code != exitcode.BadInput || !strings.Contains(stderr, "leave --workers out") {
		t.Errorf("with --workers: %d, %s", code, stderr)
	}
}

func TestBenchConvChecksGivenShapes(t *testing.T) {
	var got result.Convolution
	cmdtest.RunJSON(t, &got, strings.Fields("bench conv --check-only --threads 1 --kernel-size 2,13 --stride 3 --padding 4 --in-channels 5 --out-channels 6")...)

	var shapes []string
	for _, check := range got.Checks {
		shapes = append(shapes, check.ConvShape.String())
	}
	if want := []string{"5->6 k2 s3 p4 12x13", "5->6 k13 s3 p4 16x17"}; !slices.Equal(shapes, want) {
		t.Errorf("checked %q, want %q", shapes, want)
	}
}

func TestBenchConvRejectsInvalidFlags(t *testing.T) {
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"--layout", "nhwc"}, `--layout "nhwc": choose channels_last or contiguous`},
		{[]string{"--precision", "fp16"}, `--precision "fp16": choose fp32 or bf16`},
		{[]string{"--precision", "bf16", "--layout", "contiguous"}, "channels last"},
		{[]string{"--batch-size", "0"}, "--batch-size"},
		{[]string{"--threads", "-1"}, "--threads"},
		{[]string{"--stride", "1,0"}, "--stride: expected numbers from 1 to 64"},
		{[]string{"--padding", "-1"}, "--padding: expected numbers from 0 to 64"},
		{[]string{"--in-channels", "4096", "--out-channels", "4096"}, "too large"},
	} {
		code, stdout, stderr := cmdtest.Run(append([]string{"bench", "conv"}, c.args...)...)
		if code != exitcode.BadInput || stdout != "" || !strings.Contains(stderr, c.want) {
			t.Errorf("%v: got code %d, stdout %q, stderr %q; want 64 and %q", c.args, code, stdout, stderr, c.want)
		}
	}
}

func TestBenchRingRejectsInvalidFlags(t *testing.T) {
	for _, args := range [][]string{
		{"--what", "product"},
		{"--workers", "1"},
		{"--size", "0"},
		{"--python", "/nowhere/python"},
		{"--measure", "{"},
	} {
		var out, stderr bytes.Buffer
		if code := Main(append([]string{"bench", "ring"}, args...), &out, &stderr); code != exitcode.BadInput {
			t.Errorf("mp bench ring %s: exit code %d, want %d: %s", strings.Join(args, " "), code, exitcode.BadInput, stderr.String())
		}
	}
}

func TestBenchTrainingRejectsInvalidFlags(t *testing.T) {
	for _, c := range []struct{ flag, value, want string }{
		{"--image-size", "8", "--image-size"}, {"--strategy", "magic", "magic"}, {"--strategy", "none", "is the baseline"},
		{"--model", "magic", "magic"}, {"--repetitions", "0", "--repetitions"}, {"--workers", "3", "must be divisible by --workers 3"},
	} {
		var out, stderr bytes.Buffer
		code := Main([]string{"bench", "attack", "--training", c.flag, c.value}, &out, &stderr)
		if code != exitcode.BadInput || !strings.Contains(stderr.String(), c.want) {
			t.Errorf("%s %s: exit code %d: %s; want %d and %q", c.flag, c.value, code, stderr.String(), exitcode.BadInput, c.want)
		}
	}
}

func TestBenchControl(t *testing.T) {
	code, out, errText := cmdtest.Run("bench", "control", "--sequences", "40", "--workers", "50", "--repetitions", "1", "--json")
	if code != 0 {
		t.Fatalf("exit %d: %s", code, errText)
	}
	var got struct{ Rows []bench.Row }
	if err := json.Unmarshal([]byte(out), &got); err != nil {
		t.Fatal(err)
	}
	value := map[string]float64{}
	for _, r := range got.Rows {
		value[r.Name] = r.Value
	}
	if value["sequences of faults"] != 40 || value["violations"] != 0 || value["faults"] < 100 || value["steps committed"] < 400 {
		t.Errorf("simulation: got %v", value)
	}
	if value["50 workers: view message"] < 1000 || value["50 workers: state"] < 10_000 || value["50 workers: view change, modelled"] <= 0 {
		t.Errorf("measurement: got %v", value)
	}
}

// The live benchmark uses a real coordinator process, and workers that compute nothing.
func TestBenchControlLive(t *testing.T) {
	t.Parallel()
	code, out, errText := cmdtest.Run("bench", "control", "--live", "30", "--rounds", "2", "--rest", "1s", "--json")
	if code != 0 {
		t.Fatalf("exit %d: %s", code, errText)
	}
	var got struct{ Rows []bench.Row }
	if err := json.Unmarshal([]byte(out), &got); err != nil {
		t.Fatal(err)
	}
	value := map[string]float64{}
	for _, r := range got.Rows {
		value[strings.TrimPrefix(r.Name, "30 workers: ")] = r.Value
	}
	for _, positive := range []string{"all at once come into one view", "steady: updates", "steady: coordinator's processor in a step of 100 ms", "steady: sent by the coordinator",
		"steady: entries of the raft log", "a death: next view at the first, median", "joining: from Hello to a view with it at all, median", "resident memory in the end"} {
		if value[positive] <= 0 {
			t.Errorf("%s: got %v", positive, value[positive])
		}
	}
	if value["a death: next view at all, median"] < value["a death: next view at the first, median"] {
		t.Errorf("the last worker got the view before the first: %v", value)
	}
	// Two failures and two joins cause at least four views. Views after the first are sent as
	// deltas.
	if value["faults: views"] < 4 || value["faults: sent a view"] > 30*2000 {
		t.Errorf("got %v views of %v bytes at all workers", value["faults: views"], value["faults: sent a view"])
	}
	if code, _, errText := cmdtest.Run("bench", "control", "--live", "1"); code != 64 || !strings.Contains(errText, "--live") {
		t.Errorf("one worker: exit %d and %q, want 64", code, errText)
	}
}

func TestBenchControlRejectsOneWorker(t *testing.T) {
	code, _, errText := cmdtest.Run("bench", "control", "--workers", "1")
	if code != 64 || !strings.Contains(errText, "--workers") {
		t.Errorf("got exit %d and %q, want 64 and an error about --workers", code, errText)
	}
}

// The benchmarks must run and label their rows. Their speed is not tested.
func TestBenchData(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for command, want := range map[string]int{"decode": 3, "loader": 15} {
		code, out, errs := cmdtest.Run("bench", command, "--images", "128", "--repetitions", "1", "--json")
		var result struct{ Rows []bench.Row }
		if err := json.Unmarshal([]byte(out), &result); code != exitcode.Done || err != nil || len(result.Rows) != want {
			t.Fatalf("bench %s: code %d, %v, %d rows, want %d; %s", command, code, err, len(result.Rows), want, errs)
		}
		for _, r := range result.Rows {
			if r.Value <= 0 || r.Unit == "" || (r.Baseline != "") != (r.Ratio > 0) {
				t.Errorf("bench %s: row %+v", command, r)
			}
		}
	}
}

func TestBenchPack(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	var got struct{ Rows []bench.Row }
	cmdtest.RunJSON(t, &got, "bench", "pack", "--images", "2000")
	if len(got.Rows) < 7 { // cold reads need a disk
		t.Fatalf("got %+v, want at least 7 rows", got.Rows)
	}
	for _, r := range got.Rows {
		if r.Value <= 0 {
			t.Errorf("%+v has no value", r)
		}
	}
}

func TestBenchDataComparesWithDataLoaders(t *testing.T) {
	t.Parallel()
	args, _ := cmdtest.ShortTrainArgs(t)
	var got struct{ Rows []bench.Row }
	cmdtest.RunJSON(t, &got, "bench", "data", args[1], "--images", "8", "--repetitions", "1", "--python", testenv.PeersPython(t))
	if len(got.Rows) != 4 {
		t.Fatalf("got %+v, want 4 rows", got.Rows)
	}
	for _, r := range got.Rows {
		if r.Ratio <= 0 {
			t.Errorf("%+v has no ratio", r)
		}
	}
}

// The decode and loader benchmarks accept any image folder, with images of any size.
func TestBenchAcceptsAnyImageFolder(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var encoded bytes.Buffer
	if err := png.Encode(&encoded, image.NewGray(image.Rect(0, 0, 40, 30))); err != nil {
		t.Fatal(err)
	}
	for i := range 160 {
		path := filepath.Join(dir, []string{"cat", "dog"}[i%2], fmt.Sprintf("%d.png", i))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, encoded.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, command := range []string{"decode", "loader"} {
		args := []string{"bench", command, dir, "--split", "train", "--images", "128", "--repetitions", "1", "--json"}
		code, stdout, stderr := cmdtest.Run(args...)
		var got struct{ Rows []bench.Row }
		if err := json.Unmarshal([]byte(stdout), &got); code != exitcode.Done || err != nil || len(got.Rows) < 3 || got.Rows[0].Value <= 0 {
			t.Errorf("%v: code %d, %s, %s", args, code, stdout, stderr)
		}
	}
	if code, _, stderr := cmdtest.Run("bench", "decode", dir, "--split", "all"); code != exitcode.BadInput || !strings.Contains(stderr, "choose train or val") {
		t.Errorf("invalid split: code %d, %s", code, stderr)
	}
}

func TestBenchAttackAndPredictRejectInvalidFlags(t *testing.T) {
	for args, want := range map[string]string{
		"attack --attack square": `--attack "square"`, "attack --image-size 8": "--image-size", "attack --model magic": "magic",
		"attack --training --compile": "only with --pytorch on a GPU", "predict --mode fp32": `--mode "fp32"`, "predict --batch-size 0": "--batch-size",
		"predict --model magic": "magic", "predict --python /nowhere/python": "pip install onnxruntime",
	} {
		code, _, stderr := cmdtest.Run(append([]string{"bench"}, strings.Fields(args)...)...)
		if code != exitcode.BadInput || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit code %d: %s; want %d and %q", args, code, stderr, exitcode.BadInput, want)
		}
	}
}

// runBenchWithPeer runs a benchmark on tiny inputs with a Python interpreter, and returns the names of its rows.
func runBenchWithPeer(t *testing.T, python string, args ...string) (names []string) {
	t.Helper()
	code, stdout, stderr := cmdtest.Run(append(args, "--python", python, "--model", "resnet8", "--image-size", "32", "--batch-size", "3",
		"--threads", "1", "--seconds", "0", "--repetitions", "1", "--json")...)
	var got struct{ Rows []bench.Row }
	if err := json.Unmarshal([]byte(stdout), &got); code != exitcode.Done || err != nil {
		t.Fatalf("exited with %d, %q, %s", code, stdout, stderr)
	}
	for _, r := range got.Rows {
		names = append(names, r.Name)
		if r.Value <= 0 || r.Ratio <= 0 {
			t.Errorf("got row %+v", r)
		}
	}
	return names
}

// The command itself fails if the logits differ from onnxruntime's.
func TestBenchPredict(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	got := runBenchWithPeer(t, testenv.PeersPython(t), "bench", "predict")
	if want := []string{"resnet8 channels_last", "resnet8 channels_last, of the peak"}; !slices.Equal(got, want) {
		t.Errorf("got rows %q, want %q", got, want)
	}
}

// The command itself fails if torchattacks makes another number of passes.
func TestBenchAttack(t *testing.T) {
	testenv.Long(t)
	library := testenv.Built(t, "build/torchattacks", "peers")
	t.Setenv("TORCHATTACKS", library)
	got := runBenchWithPeer(t, testenv.Python(t), "bench", "attack", "--attack", "pgd,apgd-t", "--steps", "3", "--mode", "channels_last", "--device", "cpu")
	if want := []string{"resnet8 pgd-3 channels_last", "resnet8 apgd-t-3 channels_last"}; !slices.Equal(got, want) {
		t.Errorf("got rows %q, want %q", got, want)
	}
}
