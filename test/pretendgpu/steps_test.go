package pretendgpu

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"mp/cmd"
	"mp/job"
	"mp/localcluster"
)

// stepsTable asks for the table of `make gpu-steps`, with the host's time.
const stepsTable = "STEPS_TABLE"

// counted are the workloads whose steps are counted, each a network and perhaps an adversarial strategy and a precision: all networks for the table, else one
// without and one with batch norm, which take a few seconds.
func counted() [][]string {
	models := job.ModelNames()
	if os.Getenv(stepsTable) == "" {
		models = []string{job.ModelSimpleNet, job.ModelSceneNet}
	}
	return append(slices.Collect(slices.Chunk(models, 1)), []string{job.ModelSceneNet, job.AdversarialPGD}, []string{job.ModelSceneNet, job.AdversarialTRADES},
		[]string{job.ModelSceneNet, job.AdversarialPGD, job.FP16})
}

// argsOf returns the options of a workload. Attacks have 10 steps.
func argsOf(workload []string) []string {
	args := []string{"--model", workload[0], "--precision", job.BF16}
	if len(workload) > 2 {
		args[3] = workload[2]
	}
	if len(workload) > 1 {
		args = append(args, "--adversarial", workload[1], "--adv-steps", "10", "--adv-start", "0", "--adv-warmup", "0", "--adv-watch-images", "4")
	}
	return args
}

// A GPU that has all shards is kept busy: in a steady step nobody waits for it more than once, and little crosses the bus.
func TestSteadyStepsLeaveTheGPUBusy(t *testing.T) {
	t.Parallel()
	const batch = 256
	steps := 8
	if os.Getenv(stepsTable) != "" { // checkpoints at an epoch's end use processors too
		steps = 30
	}
	data := filepath.Join(t.TempDir(), "images")
	for _, args := range [][]string{{"data", "synth", data, "--classes", "4", "--train-images", fmt.Sprint(steps * batch), "--val-images", "8", "-q"}, {"data", "pack", data, "-q"}} {
		if code := cmd.Main(args, io.Discard, os.Stderr); code != localcluster.ExitDone {
			t.Fatalf("mp %v ended with %d", args, code)
		}
	}
	table := tabwriter.NewWriter(t.Output(), 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(table, "training\twaits\tbytes up\tbytes down\tallocations\tstarted\trecorded\thost\twithout graphs\t")
	defer table.Flush()
	for _, workload := range counted() {
		model := strings.Join(workload, " ")
		train := func(epochs int, graphs bool, settings ...string) {
			train(t, data, append(settings, "PRETEND_IDLE=1"), append(argsOf(workload), fmt.Sprintf("--cuda-graphs=%t", graphs), "--epochs", fmt.Sprint(epochs), "--gpus", "0", "--shards", "1",
				"--image-size", "128", "--batch-size", fmt.Sprint(batch))...)
		}
		log := filepath.Join(t.TempDir(), "log")
		train(1, true, "PRETEND_LOG="+log)
		events, err := ReadLog(log)
		if err != nil {
			t.Fatal(err)
		}
		steady, err := SteadyStep(events, events[len(events)-1].Process)
		if err != nil {
			t.Fatal(err)
		}
		c, err := Count(steady)
		if err != nil {
			t.Fatal(err)
		}
		if c.Waits > 1 || c.BytesUp+c.BytesDown > 64<<10 || c.Pageable > 0 || c.Allocations > 0 {
			t.Errorf("a steady step of %s costs %+v", model, c)
		}
		if c.Graphs != 1 || c.Starts() > 12 || c.Recorded < 100 {
			t.Errorf("a steady step of %s starts %d pieces of work, %d graphs of %d among them: the host has more to do than it must", model, c.Starts(), c.Graphs, c.Recorded)
		}
		host := map[bool]string{true: "-", false: "-"}
		for graphs := range host {
			if os.Getenv(stepsTable) != "" {
				log := filepath.Join(t.TempDir(), "log")
				train(2, graphs, "PRETEND_LOG="+log, "PRETEND_LOG_WAITS=1", "OMP_WAIT_POLICY=passive")
				host[graphs] = fmt.Sprintf("%.1f ms", hostWork(t, log).Seconds()*1000)
			}
		}
		fmt.Fprintf(table, "%s\t%d\t%d\t%d\t%d\t%d\t%d\t%s\t%s\t\n", model, c.Waits, c.BytesUp, c.BytesDown, c.Allocations, c.Starts(), c.Recorded, host[true], host[false])
	}
}

// hostWork is the time between two waits that a training process spends on processors: steps have one each, and other waits are few. A quarter of
// the steps take less: the others are disturbed by what else the process or the machine does.
func hostWork(t *testing.T, log string) time.Duration {
	t.Helper()
	events, err := ReadLog(log)
	if err != nil {
		t.Fatal(err)
	}
	var steps []float64
	last := 0.0
	for _, e := range events {
		var now float64
		if _, err := fmt.Sscanf(e.Detail, "event %g", &now); err != nil {
			continue
		}
		steps, last = append(steps, now-last), now
	}
	if len(steps) == 0 {
		t.Fatal("the log has no steps")
	}
	slices.Sort(steps)
	return time.Duration(steps[len(steps)/4] * float64(time.Second))
}
