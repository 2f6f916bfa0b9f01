package pretendgpu

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/test/testenv"
)

const aheadWithNarrowSums = "--adv-ahead --sum-bits 8 --adv-steps 2 --adv-watch-images 0 --image-size 16"

// One GPU without graphs attacks the previous weights within each step.
func TestAttackAheadInGraphs(t *testing.T) {
	t.Parallel()
	data := generateImages(t, 68)
	for _, c := range []struct {
		flags    string
		settings []string
		graphs   int // per step
	}{
		{"--adversarial pgd --adv-warmup 0.5 --epochs 2 --shards 2", []string{"PRETEND_GPUS=2"}, 3}, // the first step of an epoch attacks twice
		{"--adversarial trades --adv-batch-norm train --adv-awp 0.005 --shards 8 --sum-bits 6", []string{"PRETEND_GPUS=2", "MP_ALLREDUCE=ring"}, 2},
		{"--adversarial apgd --precision bf16 --optimizer muon --sum-bits 16", []string{"PRETEND_GPUS=2"}, 2},
		{"--adversarial pgd --shards 12 --batch-size 12 --epochs 1", []string{"PRETEND_GPUS=2"}, 2}, // these sums exceed 16 bits
		{"--adversarial mart", []string{"PRETEND_GPUS=1"}, 1},
		{"--adversarial pgd", []string{"PRETEND_GPUS=2", "PRETEND_WRONG_GRAPHS=1"}, 1}, // only the check after its capture
	} {
		t.Run(fmt.Sprint(c.flags, c.settings), func(t *testing.T) {
			args, _ := withWideNet(t, 16, aheadWithNarrowSums+" --gpus all --fail-after 60s "+c.flags)
			want := train(t, data, []string{"PRETEND_NO_GRAPHS=1"}, args...)
			log := filepath.Join(t.TempDir(), "log")
			got, printed := trainWithStderr(t, data, append(c.settings, "PRETEND_LOG="+log), args...)
			if got.SHA256 != want.SHA256 {
				t.Errorf("got the weights %s, want %s", got.SHA256, want.SHA256)
			}
			if strings.Contains(printed, "NCCL failed") {
				t.Errorf("NCCL failed:\n%s", printed)
			}
			if graphs := countGraphsBeforeWait(t, log); graphs != c.graphs {
				t.Errorf("a step launches %d graphs before it waits for the sum, want %d:\n%s", graphs, c.graphs, printed)
			}
		})
	}
}

// The host needs as long to launch an attack as the sum takes, so the sum must not wait for it.
func TestSumStartsWhileTheNextAttackIsLaunched(t *testing.T) {
	t.Parallel()
	data := generateImages(t, 40)
	for _, transport := range []string{"nccl", "ring"} {
		t.Run(transport, func(t *testing.T) {
			log := filepath.Join(t.TempDir(), "log")
			settings := []string{"PRETEND_GPUS=2", "PRETEND_NO_GRAPHS=1", "MP_ALLREDUCE=" + transport, "PRETEND_LOG=" + log}
			flags := aheadWithNarrowSums + " --model resnet8 --adversarial pgd --adv-steps 5 --batch-size 4 --shards 2 --gpus all --fail-after 60s --skip-gpu-check"
			train(t, data, settings, strings.Fields(flags)...)
			sums := listSumOverlaps(t, log)
			const steps = 8 // of 10; the GPU's self-check has sums too.
			if !slices.Contains(sums[len(sums)-steps:], true) {
				t.Error("every sum started after the last kernel of the next attack")
			}
		})
	}
}

// listSumOverlaps reports for each sum of GPU 0 whether a batch norm is launched between its first kernel and the update.
func listSumOverlaps(t *testing.T, log string) (overlaps []bool) {
	events, err := ReadLog(log)
	if err != nil {
		t.Fatal(err)
	}
	isSumming := false
	for _, e := range events {
		switch {
		case e.GPU != 0 || e.Kind != "kernel":
		case strings.HasPrefix(e.Detail, "exponents") && !isSumming:
			isSumming = true
			overlaps = append(overlaps, false)
		case strings.HasPrefix(e.Detail, updateKernelPrefix):
			isSumming = false
		case strings.HasPrefix(e.Detail, "norm_") && isSumming:
			overlaps[len(overlaps)-1] = true
		}
	}
	return overlaps
}

// countGraphsBeforeWait returns the largest number of graphs that a step launches without waiting in between.
func countGraphsBeforeWait(t *testing.T, log string) (graphs int) {
	events, err := ReadLog(log)
	if err != nil {
		t.Fatal(err)
	}
	launched := map[int]int{} // by process
	for _, e := range events {
		switch {
		case e.Kind == "wait", strings.HasPrefix(e.Detail, updateKernelPrefix):
			launched[e.Process] = 0
		case e.Kind == "graph":
			launched[e.Process]++
			graphs = max(graphs, launched[e.Process])
		}
	}
	return graphs
}

func TestTwoMachinesAttackAheadThroughFaults(t *testing.T) {
	t.Parallel()
	checkAheadThroughFaults(t, 400, "", "--shards 8 --batch-size 8 --epochs 1")
}

func TestTwoMachinesSum256ShardsThroughFaults(t *testing.T) {
	testenv.Long(t)
	checkAheadThroughFaults(t, 1000, "shards: 256\nbatch-size: 256\nshard-changes: 200@12\n", "--shards 256 --batch-size 256 --epochs 4")
}

// checkAheadThroughFaults loses a GPU, pauses the job, and resumes it with a further machine.
func checkAheadThroughFaults(t *testing.T, images int, jobLines, flags string) {
	data := generateImages(t, images)
	args, _ := withWideNet(t, 32, aheadWithNarrowSums+" --adversarial pgd --sum-bits 6 "+flags)
	jobFile := filepath.Join(t.TempDir(), "shards.yaml")
	if err := os.WriteFile(jobFile, []byte("seed: 0\n"+jobLines), 0o600); err != nil {
		t.Fatal(err)
	}
	args = append(args, "--job", jobFile)
	want := train(t, data, nil, append(args, "--gpus", "0")...)
	c := loseGPU(t, data, args)
	c.mp("jobs", "pause", "job-1")
	c.addMachine("c", 1, data)
	c.mp("jobs", "resume", "job-1")
	run, events := c.finish("job-1")

	c.checkWeights("job-1", want.SHA256)
	if !strings.Contains(events, hierarchyIsActive) {
		t.Errorf("the events lack %q:\n%s", hierarchyIsActive, events)
	}
	if len(c.stepsOf("c", 0)) == 0 {
		t.Error("the job finished without the new machine")
	}
	if code, stdout, stderr := runChild(t, "mp", nil, "verify", run); code != exitcode.Done {
		t.Errorf("mp verify exited with %d:\n%s%s", code, stdout, stderr)
	}
}
