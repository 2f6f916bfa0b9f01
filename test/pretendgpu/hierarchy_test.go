package pretendgpu

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/internal/graphtext"
	"mp/test/testenv"
	"mp/test/testutil"
)

const hierarchyIsActive = "within machines, and over gRPC rings between them"

// withWideNet returns the arguments that train dropoutNet with the given number of channels, followed by flags, and the
// number of its parameters and running statistics.
func withWideNet(t *testing.T, width int, flags string) (args []string, elements int) {
	t.Helper()
	wide := strings.NewReplacer("[8,8,", fmt.Sprintf("[%d,%[1]d,", width), "[8", fmt.Sprint("[", width), ",8]", fmt.Sprint(",", width, "]"))
	graph := graphtext.Pack(wide.Replace(dropoutNet))
	file := filepath.Join(t.TempDir(), "job.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, "model: net.safetensors\ngraph: %q\n", graph), 0o600); err != nil {
		t.Fatal(err)
	}
	return append([]string{"--job", file}, strings.Fields(flags)...), width*width + 36*width + 4
}

const pgdOnEightShards = "--adversarial pgd --adv-steps 1 --adv-warmup 0 --adv-watch-images 0 --shards 8 --image-size 16"

// loseGPU starts a job on the machines a and b of four GPUs. A GPU of b dies in an all-gather.
// It returns once the remaining seven have summed hierarchically.
func loseGPU(t *testing.T, data string, args []string) *machineCluster {
	c := newMachineCluster(t, 8)
	c.addMachine("a", 4, data)
	c.addMachine("b", 4, data, "PRETEND_NCCL=kill", "PRETEND_NCCL_AT=16")
	c.submit(data, args...)
	var before int // communicators until the GPU died
	testutil.WaitUntil(t, "a GPU has failed", func() bool {
		_, err := os.Stat(c.logOf("b", 1) + ".fault")
		before = len(c.stepsOf("b", 1))
		return err == nil && before > 0
	})
	testutil.WaitUntil(t, "seven GPUs train", func() bool {
		steps := c.stepsOf("b", 0)
		return len(steps) > before && len(steps[len(steps)-1]) >= 3
	})
	return c
}

func TestTwoMachinesLoseAGPUAndThenAMachine(t *testing.T) {
	t.Parallel()
	data := generateImages(t, 280)
	args, elements := withWideNet(t, 64, pgdOnEightShards+" --batch-size 8 --epochs 1")
	want := train(t, data, nil, append(args, "--gpus", "0")...)
	c := loseGPU(t, data, args)
	c.kill("b")
	_, events := c.finish("job-1")
	c.checkWeights("job-1", want.SHA256)
	if !strings.Contains(events, hierarchyIsActive) {
		t.Errorf("the events lack %q:\n%s", hierarchyIsActive, events)
	}
	onA, onB := c.stepsOf("a", 0), c.stepsOf("b", 0)
	if len(onA) <= len(onB) {
		t.Error("the job finished before machine b died")
	}
	checkHostBytes(t, slices.Concat(c.stepsOf("b", 1)...), elements, 4)
	checkHostBytes(t, onB[len(onB)-1], elements, 3)
}

func TestTwoMachinesReshardAndVerify(t *testing.T) {
	testenv.Long(t)
	t.Run("plain", func(t *testing.T) { checkReshardedRunVerifies(t, pgdOnEightShards) })
	t.Run("attacked ahead", func(t *testing.T) {
		checkReshardedRunVerifies(t, aheadWithNarrowSums+" --adversarial pgd --shards 8 --scale-batch 2 --sum-bits 6")
	})
}

func checkReshardedRunVerifies(t *testing.T, flags string) {
	data := generateImages(t, 280)
	args, _ := withWideNet(t, 16, flags+" --batch-size 56 --epochs 10 --reshard-after 1ms")
	c := loseGPU(t, data, args)
	testutil.WaitUntil(t, "the job is resharded", func() bool { return strings.Contains(c.outputOf("coordinator"), "7 shards instead of 8") })
	c.kill("b")
	run, events := c.finish("job-1")
	for _, text := range []string{"7 shards instead of 8", "8 shards instead of 7"} {
		if !strings.Contains(events, text) {
			t.Errorf("the events lack %q", text)
		}
	}
	if code, stdout, stderr := runChild(t, "mp", nil, "verify", run); code != exitcode.Done {
		t.Errorf("mp verify exited with %d:\n%s%s", code, stdout, stderr)
	}
}

// Each job fails in the next of a step's four collectives. The GPUs accumulate their shards.
func TestHierarchyFallsBackInEveryPhase(t *testing.T) {
	t.Parallel()
	data := generateImages(t, 182)
	args, _ := withWideNet(t, 16, "--shards 13 --batch-size 13 --image-size 16 --epochs 1")
	want := train(t, data, nil, append(args, "--gpus", "0")...)
	c := newMachineCluster(t, 3)
	c.addMachine("b", 1, data)
	c.addMachine("a", 2, data, "PRETEND_NCCL=error", "PRETEND_NCCL_AT=9", "PRETEND_NCCL_LATER=1")
	for i, call := range []string{"reduce-scatter exponents", "reduce-scatter", "reduce-scatter", "all-gather"} {
		job := fmt.Sprint("job-", i+1)
		c.submit(data, append(args, "--min-workers", "3")...)
		_, events := c.finish(job)
		c.checkWeights(job, want.SHA256)
		for _, text := range []string{hierarchyIsActive, call + ": simulated remote error"} {
			if !strings.Contains(events, text) {
				t.Errorf("the events of %s lack %q:\n%s", job, text, events)
			}
		}
	}
}

// The gradient has two buckets.
func TestEightGPUsCopyAnEighthEach(t *testing.T) {
	testenv.Long(t)
	data := generateImages(t, 90)
	args, elements := withWideNet(t, 512, "--shards 9 --batch-size 9 --image-size 16 --epochs 1 --gpu-layers library")
	want := train(t, data, nil, append(args, "--gpus", "0")...)
	c := newMachineCluster(t, 9)
	c.addMachine("a", 8, data)
	c.addMachine("b", 1, data)
	c.submit(data, append(args, "--min-workers", "9")...)
	c.finish("job-1")
	c.checkWeights("job-1", want.SHA256)
	for gpu := range 8 {
		checkHostBytes(t, slices.Concat(c.stepsOf("a", gpu)...), elements, 8)
	}
}

func TestHungFirstSumSuggestsDisablingP2P(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	settings := []string{"PRETEND_GPUS=2", "PRETEND_NCCL=hang", "PRETEND_NCCL_AT=1"}
	_, printed := trainWithStderr(t, generateDataset(t), settings, append(withDropoutNet(t), "--gpus", "all", "--epochs", "4", "--fail-after", "30s")...)
	if !strings.Contains(printed, "NCCL_P2P_DISABLE=1") {
		t.Errorf("the output lacks the suggestion:\n%s", printed)
	}
}
