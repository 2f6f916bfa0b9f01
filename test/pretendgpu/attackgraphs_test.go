package pretendgpu

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"mp/app/eval/adversarial"
	"mp/internal/exitcode"
	"mp/run/checkpoint"
	"mp/test/testcluster"
	"mp/test/testenv"
)

// attackResult is the output of mp attack without its timings, with the simulator's log.
type attackResult struct {
	rows   []adversarial.Row
	images []checkpoint.Tensor
	stderr string
	events []Event
}

func (r attackResult) equals(other attackResult) bool {
	return reflect.DeepEqual(r.rows, other.rows) && reflect.DeepEqual(r.images, other.images)
}

// runAttack attacks the first training images, by default with PGD-20 on 12 images in batches of 4.
func runAttack(t *testing.T, data, net string, settings []string, options string) (r attackResult) {
	t.Helper()
	file, log := filepath.Join(t.TempDir(), "set.safetensors"), filepath.Join(t.TempDir(), "log")
	args := []string{"attack", data, "--checkpoint", net, "--split", "train", "--threads", "1", "--json", "--save", file}
	for flag, value := range map[string]string{"--attack": "pgd", "--images": "12", "--batch-size": "4", "--eps": "8/255"} {
		if !strings.Contains(options, flag+" ") {
			args = append(args, flag, value)
		}
	}
	code, stdout, stderr := runChild(t, "mp", append(slices.Clone(settings), "PRETEND_LOG="+log), append(args, strings.Fields(options)...)...)
	var result adversarial.Result
	if err := json.Unmarshal([]byte(stdout), &result); code != exitcode.Done || err != nil {
		t.Fatalf("with %v mp attack %s exited with %d:\n%s", settings, options, code, stderr)
	}
	for _, row := range result.Rows {
		row.Seconds = 0
		r.rows = append(r.rows, row)
	}
	saved, err := checkpoint.Read(file)
	if err != nil {
		t.Fatal(err)
	}
	r.images, r.stderr = saved.Model, stderr
	if !strings.Contains(options, "--coordinator") {
		r.events = readEvents(t, log)
	}
	return r
}

func readEvents(t *testing.T, log string) []Event {
	t.Helper()
	events, err := ReadLog(log)
	if err != nil {
		t.Fatal(err)
	}
	return events
}

func count(t *testing.T, events []Event) Counts {
	t.Helper()
	counts, err := Count(events)
	if err != nil {
		t.Fatal(err)
	}
	return counts
}

// trainSmallNet returns a dataset and a checkpoint of dropoutNet.
func trainSmallNet(t *testing.T) (data, net string) {
	t.Helper()
	data = generateDataset(t)
	return data, train(t, data, nil, append(withDropoutNet(t), "--device", "cpu")...).Checkpoint
}

// PGD-20 takes at most 20 launches for each batch after the first, with every check of mp attack. The simulator logs
// libtorch's kernels only if it is idle, and early stopping then ends the attack at once, so both modes are counted.
func TestAttackIsCaptured(t *testing.T) {
	t.Parallel()
	data, net := trainSmallNet(t)
	cases := []string{"--every-step=false --eps 0.1/255 --targeted 0"} // some images resist to the last step
	if testenv.IsLong() {
		cases = append(cases, "", "--every-step=false", "--precision tf32 --norm l2 --eps 0.5 --loss dlr", "--precision bf16 --loss kl", "--attack mifgsm --targeted 1",
			"--smoothing 0.25 --eot 2 --smoothing-n0 3")
	}
	for _, options := range cases {
		var all attackResult
		for _, settings := range [][]string{{"PRETEND_IDLE=1"}, nil} {
			all = runAttack(t, data, net, settings, options)
			launches := launchesOfLastBatch(t, all.events)
			t.Logf("%v %s: %d launches per batch", settings, options, launches)
			if launches > 20 || strings.Contains(all.stderr, "CUDA graph") {
				t.Errorf("%v %s: %d launches per batch:\n%s", settings, options, launches, all.stderr)
			}
		}
		eager := runAttack(t, data, net, nil, options+" --cuda-graphs=false")
		if !all.equals(eager) || count(t, eager.events).Graphs > 0 {
			t.Errorf("%s: the images or rows differ, or graphs are not disabled:\n%+v, without graphs\n%+v", options, all.rows, eager.rows)
		}
	}
}

// launchesOfLastBatch counts the launches since the last upload of four images of 32 pixels with their keys and labels.
func launchesOfLastBatch(t *testing.T, events []Event) int {
	t.Helper()
	upload := fmt.Sprint("up ", 4*(3*32*32+16), " ")
	for i, e := range slices.Backward(events) {
		if e.Kind == "copy" && strings.HasPrefix(e.Detail, upload) {
			return count(t, events[i:]).Launches()
		}
	}
	t.Fatal("no batch was uploaded")
	return 0
}

func TestAttackContinuesWithoutGraphs(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	data, net := trainSmallNet(t)
	const options, workspace = "--steps 2 --images 10 --restarts 2", "PRETEND_WORKSPACE=60e6"
	want := runAttack(t, data, net, nil, options+" --cuda-graphs=false")
	for _, c := range []struct {
		settings []string
		note     string
	}{
		{[]string{"PRETEND_NO_GRAPHS=1"}, "a capture failed"},
		{[]string{"PRETEND_WRONG_GRAPHS=1"}, "its result differs from eager execution"},
		{[]string{workspace, "PRETEND_MEMORY=0.1"}, ""}, // a graph would need a second workspace
	} {
		got := runAttack(t, data, net, c.settings, options)
		if !got.equals(want) || !strings.Contains(got.stderr, c.note) || strings.Count(got.stderr, "CUDA graphs") != min(len(c.note), 1) {
			t.Errorf("%v: equal results %t, want the note %q:\n%s", c.settings, got.equals(want), c.note, got.stderr)
		}
	}
}

// Whatever fits without graphs fits with them. deepfool, which is not captured, needs memory beside those of pgd.
func TestAttackGraphsYieldMemory(t *testing.T) {
	testenv.Long(t) // a sweep of a minute
	data := generateDataset(t)
	net := train(t, data, nil, "--device", "cpu").Checkpoint
	fits := func(mib int, settings ...string) (bool, string) {
		settings = append(settings, "PRETEND_IDLE=1", fmt.Sprint("PRETEND_MEMORY=", float64(mib)/1024))
		code, _, stderr := runChild(t, "mp", settings, "attack", data, "--checkpoint", net, "--split", "train", "--val-size", "128", "-b", "16",
			"--attack", "pgd,mifgsm,deepfool", "--steps", "2", "--every-step=false")
		return code == exitcode.Done, stderr
	}
	// An overstated free memory stands for that which another process takes later.
	settings := []string{"PRETEND_GPUS=1", "PRETEND_FREE=100e9"}
	yielded := 0
	for mib := 156; mib <= 512; mib += mib / 4 {
		if ok, _ := fits(mib, "MP_CUDA_GRAPHS=false"); !ok {
			continue
		}
		for _, setting := range settings {
			ok, stderr := fits(mib, setting)
			if yielded += strings.Count(stderr, "without CUDA graphs"); !ok {
				t.Errorf("%d MiB suffice without graphs, but not with them and %s:\n%s", mib, setting, stderr)
			}
		}
	}
	if yielded == 0 {
		t.Error("the graphs never had to yield, so the sweep shows nothing")
	}
}

// startGPUCluster starts a cluster with one worker on a simulated GPU, and returns its addresses.
func startGPUCluster(t *testing.T, settings ...string) string {
	t.Helper()
	k := testcluster.New(t, testcluster.Config{})
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	worker := exec.Command(program, "worker", "--coordinator", k.Addresses(), "--gpu", "0", "--threads", "1", "--restart=false", "--cache", t.TempDir(), "--scratch", t.TempDir())
	worker.Env = Environ(t, simulatorDir, append(settings, roleEnv+"=mp")...)
	if err := worker.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = worker.Process.Kill() // fails only if it has exited, which the attack reports
		_ = worker.Wait()
	})
	k.WaitForWorkers(1)
	return k.Addresses()
}

// A worker captures the attack too, and returns the results of a local GPU without graphs.
func TestWorkerCapturesAttack(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	data, net := trainSmallNet(t)
	log := filepath.Join(t.TempDir(), "log")
	cluster := startGPUCluster(t, "PRETEND_LOG="+log)
	const options = "--steps 5 --precision tf32"
	got, want := runAttack(t, data, net, nil, options+" --wait 5m --coordinator "+cluster), runAttack(t, data, net, nil, options+" --cuda-graphs=false")
	if !got.equals(want) || got.rows[0].Settings.Precision != "tf32" {
		t.Errorf("the images or rows differ:\n%+v, locally\n%+v", got.rows, want.rows)
	}
	const stages, batches = 5, 3
	if graphs := count(t, readEvents(t, log)).Graphs; graphs != stages*batches {
		t.Errorf("the worker launched %d graphs, want %d", graphs, stages*batches)
	}
}

func TestAttackReportsAWorkersOtherAlgorithm(t *testing.T) {
	t.Parallel()
	data, net := trainSmallNet(t)
	cluster := startGPUCluster(t, "PRETEND_WORKSPACE=60e6", "PRETEND_MEMORY=0.05")
	got := runAttack(t, data, net, nil, "--steps 1 --wait 5m --coordinator "+cluster)
	if warnings := got.rows[0].Settings.Warnings; strings.Count(strings.Join(warnings, "\n"), otherAlgorithm) != 1 {
		t.Errorf("the result has the warnings %q, want one of cuDNN's algorithm:\n%s", warnings, got.stderr)
	}
}
