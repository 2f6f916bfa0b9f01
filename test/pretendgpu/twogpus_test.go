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

	"mp/cmd"
	"mp/job"
	"mp/localcluster"
)

// Two GPUs that share a batch read each other's integers in the host's memory, in whole pieces, most of them while the backward pass still runs. Processors add nothing.
func TestSteadyStepsOfTwoGPUs(t *testing.T) {
	t.Parallel()
	workloads := [][]string{{job.ModelSceneNet, job.AdversarialPGD}}
	if os.Getenv(stepsTable) != "" {
		workloads = counted()
	}
	const batch = 256
	data := filepath.Join(t.TempDir(), "images")
	for _, args := range [][]string{{"data", "synth", data, "--classes", "4", "--train-images", fmt.Sprint(8 * batch), "--val-images", "8", "-q"}, {"data", "pack", data, "-q"}} {
		if code := cmd.Main(args, io.Discard, os.Stderr); code != localcluster.ExitDone {
			t.Fatalf("mp %v ended with %d", args, code)
		}
	}
	table := tabwriter.NewWriter(t.Output(), 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(table, "training\twaits\tcopies up\tcopies down\tbytes up\tbytes down\tallocations\tstarted\trecorded\t")
	defer table.Flush()
	for _, workload := range workloads {
		model := strings.Join(workload, " ")
		log := filepath.Join(t.TempDir(), "log")
		train(t, data, []string{"PRETEND_GPUS=2", "PRETEND_IDLE=1", "PRETEND_LOG=" + log}, append(argsOf(workload), "--epochs", "1", "--gpus", "all", "--shards", "2",
			"--image-size", "128", "--batch-size", fmt.Sprint(batch), "--precision", "bf16")...)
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
		fmt.Fprintf(table, "%s\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t\n", model, c.Waits, c.Up, c.Down, c.BytesUp, c.BytesDown, c.Allocations, c.Starts(), c.Recorded)
		// Each bucket's exponents and integers go down, and the group's exponents and the other GPU's integers up. The rest is of the step itself: labels,
		// orders, the time that it took.
		buckets := c.Down / 2
		if c.Waits > 2*buckets+1 || c.Up > 2*buckets+8 || c.Pageable > 0 || c.Allocations > 0 {
			t.Errorf("a steady step of %s costs %+v with %d buckets", model, c, buckets)
		}
		if c.Graphs != 1 || c.Starts() > 10*buckets+12 {
			t.Errorf("a steady step of %s starts %d pieces of work for %d buckets, %d graphs among them", model, c.Starts(), buckets, c.Graphs)
		}
		if !slices.ContainsFunc(steady, signalsEarly) {
			t.Errorf("the graph of %s signals no gradients before its end, so the sum cannot overlap it", model)
		}
		if each := c.BytesDown / buckets; each < 250_000 {
			t.Errorf("sums of %s leave the GPU in pieces of %d bytes", model, each)
		}
	}
}

// signalsEarly reports whether a graph records the event with at least ten pieces of its work left.
func signalsEarly(e Event) bool {
	var after, of int
	_, err := fmt.Sscanf(e.Detail, "%d of %d", &after, &of)
	return e.What == "signal" && err == nil && after+10 <= of
}
