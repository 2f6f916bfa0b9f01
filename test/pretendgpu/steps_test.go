package pretendgpu

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"mp/cmd"
	"mp/internal/arch"
	"mp/internal/exitcode"
	"mp/run/job"
	"mp/test/testenv"
)

// networksDir has the networks of testdata/networks.py, which `make gpu-steps` exports for the long tests.
const networksDir = "../../build/networks"

// workload is a training configuration whose steps are counted, with one shard per GPU.
type workload struct {
	// strategy is "STRATEGY [PRECISION [FLAGS]]". STRATEGY is an adversarial strategy, "natural",
	// or "muon" for natural training with the recipe fast. PRECISION defaults to bf16.
	model, strategy string
	gpus            int
	transport       string
}

// workloads returns a few cases for CI. For the table it returns all strategies with
// scenenet and the exported networks.
func workloads() []workload {
	const natural, pgd, trades = "natural", job.AdversarialPGD, job.AdversarialTRADES
	if !testenv.IsLong() {
		const m = job.ModelSceneNet
		return []workload{
			{job.ModelSimpleNet, natural, 1, "auto"}, {m, natural, 1, "auto"}, {m, pgd + " fp16", 1, "auto"},
			{job.ModelSimpleNet, natural, 8, "auto"}, {m, pgd, 2, "auto"}, {m, trades, 2, "nccl"}, {m, natural, 2, "ring"}, {m, job.Muon, 1, "auto"},
		}
	}
	all := []workload{
		{job.ModelSceneNet, pgd + " fp16", 1, "auto"},
		{job.ModelSceneNet, pgd + " fp16", 2, "nccl"},
		{job.ModelSceneNet, job.Muon, 1, "auto"},
		{"preactresnet18", pgd + " fp16", 1, "auto"},
		{"resnet110", natural, 1, "auto"},
		{"dm-wrn-16-2-silu", trades, 2, "nccl"},
		{"wrn-10-1", "apgd bf16 --adv-norm l2 --augment flip --pad-crop 4 --pad-mode reflect", 1, "auto"},
		{"wrn-10-1", natural + " bf16 --noise 0.25", 1, "auto"},
	}
	for _, m := range job.ModelNames() {
		if m != job.ModelSceneNet {
			all = append(all, workload{m, natural, 1, "auto"})
		}
	}
	for _, m := range []string{job.ModelSceneNet, "resnet-50", "vit-s-16", "wrn-28-10"} {
		for _, strategy := range []string{natural, pgd, trades} {
			all = append(all, workload{m, strategy, 1, "auto"}, workload{m, strategy, 2, "nccl"})
			if m == job.ModelSceneNet {
				all = append(all, workload{m, strategy, 8, "nccl"})
			}
		}
		all = append(all, workload{m, natural, 2, "ring"})
	}
	return all
}

// trainArgs returns the flags of mp train. Attacks have 10 steps.
func (w workload) trainArgs() []string {
	model, size, batch := w.model, "128", "256"
	if !job.IsBuiltIn(model) || model == "wrn-28-10" { // the exported one has dropout
		model = filepath.Join(networksDir, model+".safetensors")
	}
	if arch.HasCIFARStem(w.model) {
		size = "32"
	}
	if w.gpus > 1 { // more steps, since the first ones use the ring
		batch = "128"
	}
	strategy, precision, _ := strings.Cut(w.strategy, " ")
	precision, more, _ := strings.Cut(precision, " ")
	args := []string{
		"--model", model, "--image-size", size, "--batch-size", batch, "--precision", cmp.Or(precision, job.BF16),
		"--gpus", "all", "--shards", fmt.Sprint(w.gpus), "--allreduce", w.transport,
	}
	args = append(args, strings.Fields(more)...)
	if w.gpus > 2 { // keep it short: an idle run exits only after several such timeouts
		args = append(args, "--fail-after", "3s")
	}
	if w.strategy == job.Muon {
		return append(args, "--recipe", job.RecipeFast)
	}
	if args = append(args, "--recipe", job.RecipeBest); strategy != "natural" {
		args = append(args, "--adversarial", strategy, "--adv-steps", "10", "--adv-start", "0", "--adv-warmup", "0", "--adv-watch-images", "4")
	}
	return args
}

// In a steady step the host launches few operations, synchronizes once or twice, and copies almost
// nothing, unless the gradients use the ring.
func TestSteadyStepsLeaveTheGPUBusy(t *testing.T) {
	t.Parallel()
	data := filepath.Join(t.TempDir(), "images")
	for _, args := range [][]string{
		{"data", "synth", data, "--classes", "4", "--train-images", "2048", "--val-images", "8", "-q"},
		{"data", "pack", data, "-q"},
	} {
		if code := cmd.Main(args, io.Discard, os.Stderr); code != exitcode.Done {
			t.Fatalf("mp %v exited with %d", args, code)
		}
	}
	table := tabwriter.NewWriter(t.Output(), 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(table, "network\ttraining\tGPUs\tsum\tlaunches\twaits\tbytes up\tbytes down\tin the graph\thost\twithout graphs\t")
	defer table.Flush()
	for _, w := range workloads() {
		t.Run(fmt.Sprintf("%s,%s,%d,%s", w.model, w.strategy, w.gpus, w.transport), func(t *testing.T) {
			if w.gpus > 1 || w.strategy == job.Muon {
				testenv.Long(t)
			}
			train := func(log string, settings []string, args ...string) {
				settings = append(settings, "PRETEND_IDLE=1", "PRETEND_LOG="+log, fmt.Sprint("PRETEND_GPUS=", w.gpus))
				train(t, data, settings, append(w.trainArgs(), args...)...)
			}
			log := filepath.Join(t.TempDir(), "log")
			train(log, nil)
			c, sum := w.check(t, log), "-"
			if w.gpus > 1 {
				sum = map[bool]string{true: "NCCL", false: "ring"}[c.Collectives > 0]
			}
			host := map[bool]string{true: "-", false: "-"}
			for graphs := range host {
				if testenv.IsLong() && w.gpus == 1 && slices.Contains(job.ModelNames(), w.model) {
					log := filepath.Join(t.TempDir(), "log")
					train(log, []string{"PRETEND_LOG_WAITS=1", "OMP_WAIT_POLICY=passive"}, "--epochs", "4", fmt.Sprintf("--cuda-graphs=%t", graphs))
					host[graphs] = fmt.Sprintf("%.1f ms", hostTimePerStep(t, log).Seconds()*1000)
				}
			}
			fmt.Fprintf(table, "%s\t%s\t%d\t%s\t%d\t%d\t%d\t%d\t%d\t%s\t%s\t\n",
				w.model, w.strategy, w.gpus, sum, c.Launches(), c.Waits, c.BytesUp, c.BytesDown, c.InGraphs, host[true], host[false])
		})
	}
}

// check asserts the targets for every GPU, and returns the counts of the one with the most launches.
func (w workload) check(t *testing.T, log string) (worst Counts) {
	t.Helper()
	events, err := ReadLog(log)
	if err != nil {
		t.Fatal(err)
	}
	processes := map[int]bool{}
	for _, e := range events {
		if e.Kind == "graph" {
			processes[e.Process] = true
		}
	}
	if len(processes) != w.gpus {
		t.Fatalf("%d processes launched graphs, want %d", len(processes), w.gpus)
	}
	for process := range processes {
		steady, err := SteadyStep(events, process)
		if err != nil {
			t.Fatal(err)
		}
		c, err := Count(steady)
		if err != nil {
			t.Fatal(err)
		}
		launches, waits, bytes, graphs := 12, 1, 64<<10, 1
		if w.strategy == job.Muon {
			graphs++
		}
		if w.gpus > 1 && w.transport == "ring" {
			// The gradient crosses once in each direction, with one byte of exponents per 1,024.
			launches, waits, bytes = 80, 17, bytes+2*(gradientBytes(events)*1025/1024)
			if c.Collectives > 0 || !slices.ContainsFunc(steady, signalsEarly) {
				t.Errorf("the ring calls NCCL %d times, or its graph signals no gradients before its end", c.Collectives)
			}
		} else if w.gpus > 1 {
			launches, waits = 40, 2
			if strings.HasSuffix(w.strategy, job.FP16) {
				waits++ // for the previous update's gradient norm, which decides the loss scale
			}
			if n := countOverlapped(steady); n < 2 || n >= c.Collectives {
				t.Errorf("%d of %d collectives start before the backward pass ends, want some but not the last", n, c.Collectives)
			}
		}
		withinLimits := c.Launches() <= launches && c.Waits <= waits && c.BytesUp+c.BytesDown <= bytes
		blocks := c.Pageable > 0 || c.Allocations > 0
		runsInGraph := c.Graphs == graphs && c.InGraphs >= 100
		if !withinLimits || blocks || !runsInGraph {
			t.Errorf("a steady step costs %d launches, %+v; want %d graphs and at most %d launches, %d waits and %d bytes",
				c.Launches(), c, graphs, launches, waits, bytes)
		}
		if c.Launches() > worst.Launches() {
			worst = c
		}
	}
	return worst
}

// gradientBytes returns the size of a shard's gradient. It is the largest copy to pageable memory,
// made to validate a captured graph.
func gradientBytes(events []Event) (largest int) {
	for _, e := range events {
		var bytes int
		if _, err := fmt.Sscanf(e.Detail, "down %d pageable", &bytes); err == nil && e.Kind == "copy" {
			largest = max(largest, bytes)
		}
	}
	return largest
}

// signalsEarly reports whether a graph records the event with at least ten operations left.
func signalsEarly(e Event) bool {
	var after, of int
	_, err := fmt.Sscanf(e.Detail, "%d of %d", &after, &of)
	return e.Kind == "signal" && err == nil && after+10 <= of
}

// countOverlapped counts the collectives of a step that start with more computation left than the
// last one. Simulated streams run as late as possible.
func countOverlapped(step []Event) (n int) {
	last := -1
	for _, e := range slices.Backward(step) {
		if left, err := strconv.Atoi(e.Detail); e.Kind != "overlap" || err != nil {
			continue
		} else if last < 0 {
			last = left
		} else if left > last {
			n++
		}
	}
	return n
}

// hostTimePerStep estimates the host's CPU time per step from the time between waits, since a step
// has one wait and others are rare. It returns the lower quartile, because other load inflates the
// rest.
func hostTimePerStep(t *testing.T, log string) time.Duration {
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
