package bench

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// compilerTraceback has the form of torch.compile's errors, whose last line is not the cause.
const compilerTraceback = `a warning
Traceback (most recent call last):
  File "<string>", line 1, in <module>
    step()
CompilerError: no kernel
  target: gelu

Set VERBOSE=1 for more.
`

const compilerFailure = "failed: sh: exit status 1: CompilerError: no kernel target: gelu"

func failToCompile(string) *exec.Cmd {
	return exec.Command("sh", "-c", `printf %s "$0" >&2; exit 1`, compilerTraceback)
}

// failingIfCompiled returns a peer that only works eagerly.
func failingIfCompiled(eager func(string) *exec.Cmd) func(string) *exec.Cmd {
	return func(spec string) *exec.Cmd {
		if strings.Contains(spec, `"compile":true`) {
			return failToCompile(spec)
		}
		return eager(spec)
	}
}

func printing(timings string) func(string) *exec.Cmd {
	return func(string) *exec.Cmd { return exec.Command("echo", timings) }
}

func TestFailedPeerIsReportedInItsRow(t *testing.T) {
	o := StepOptions{Repetitions: 2, Compiled: true}
	attacks := AttackOptions{StepOptions: o, Attacks: []string{AttackPGD}}
	spec := stepSpec{Model: "m", Mode: ModeChannelsLast, Batch: 8, Steps: 2}
	const fast, slow = `{"seconds": [1]}`, `{"seconds": [2]}`
	const name = "m channels_last"
	oneRow := func(row Row, err error) ([]Row, error) { return []Row{row}, err }

	for _, c := range []struct {
		name    string
		compare func() ([]Row, error)
		want    []Row
	}{
		{"resident step", func() ([]Row, error) {
			return o.compareWithFastest(spec, replying("{}", fast), failingIfCompiled(replying("{}", slow)))
		}, []Row{
			{name, 8, unitThroughput, 2, "PyTorch 4"},
			{name, 8, unitThroughput, 0, "torch.compile " + compilerFailure},
			{name + ", fastest peer", 8, unitThroughput, 2, "PyTorch 4; torch.compile " + compilerFailure},
		}},
		{"step on a GPU", func() ([]Row, error) {
			return o.compareOnGPU(spec, printing(fast), failingIfCompiled(printing(slow)))
		}, []Row{
			{name, 8, unitThroughput, 2, "PyTorch 4"},
			{name, 8, unitThroughput, 0, "torch.compile in a CUDA graph " + compilerFailure},
		}},
		{"attack", func() ([]Row, error) {
			return attacks.compareAttacks(spec, replying("{}", fast), failToCompile)
		}, []Row{{"m pgd-2 channels_last", 8, unitThroughput, 0, "torchattacks " + compilerFailure}}},
		{"one form of an attack", func() ([]Row, error) {
			return attacks.compareAttacks(spec, replying("{}", fast), replying(`{"name": "eager", "failures": ["compiled failed: why"]}`, slow))
		}, []Row{{"m pgd-2 channels_last", 8, unitThroughput, 2, "eager 4; compiled failed: why"}}},
		{"prediction", func() ([]Row, error) {
			return oneRow(comparePredictions(2, newVariant("mp", spec, replying("{}", fast)), newPeer("onnxruntime", spec, failToCompile)))
		}, []Row{{name, 8, unitThroughput, 0, "onnxruntime " + compilerFailure}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			rows, err := c.compare()
			if err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(rows, c.want) {
				t.Errorf("got %+v, want %+v", rows, c.want)
			}
		})
	}
}

func TestGroupKeepsItsRowsWithoutCompiledPeer(t *testing.T) {
	spec := stepSpec{Model: "m", Mode: ModeFP32, Batch: 8, Workers: 2, Threads: 1}
	timings := printing(`{"seconds": [1]}`)
	rows, err := StepOptions{Repetitions: 1, Compiled: true}.compareGroup(spec, timings, failingIfCompiled(timings))
	if err != nil {
		t.Fatal(err)
	}
	if rows[0].Ratio != 1 {
		t.Errorf("got %+v, want the ratio 1 to DDP", rows[0])
	}
	if last := rows[len(rows)-1]; !strings.HasPrefix(last.Baseline, "torch.compile failed") {
		t.Errorf("the last row is %+v, want the failure", last)
	}
}

func TestBenchmarkFailsOnlyWithoutAnyComparison(t *testing.T) {
	failed := Row{Name: "m", Unit: unitThroughput, Baseline: "PyTorch failed: no torch"}
	ofPeak := Row{Name: "m, of the peak", Unit: "GFLOP/s", Ratio: 0.5}
	if _, err := requireComparison(t.Context(), []Row{failed, {Unit: unitThroughput, Ratio: 2}}); err != nil {
		t.Errorf("with one comparison: %v", err)
	}

	_, err := requireComparison(t.Context(), []Row{failed, ofPeak})
	if err == nil {
		t.Fatal("no error without a comparison")
	}
	if !strings.Contains(err.Error(), "no torch") {
		t.Errorf("got error %v, want one with the cause", err)
	}
}

func TestFindCause(t *testing.T) {
	const cause = "CompilerError: no kernel target: gelu"
	for name, c := range map[string]struct{ stderr, want string }{
		"nothing":           {"", ""},
		"no traceback":      {"first\nlast\n", "last"},
		"traceback":         {compilerTraceback, cause},
		"chained exception": {"Traceback (most recent call last):\n  File\nKeyError: 1\n\n" + compilerTraceback, cause},
		"compiler output":   {compilerTraceback + "\nOutput:\na.cpp:1:2: error: no tmp2\na.cpp:3:4: error: no tmp3\n", cause + ": no tmp2"},
		"distributed rank":  {"[rank1]: " + strings.ReplaceAll(compilerTraceback, "\n", "\n[rank1]: "), cause},
	} {
		t.Run(name, func(t *testing.T) {
			if got := findCause(c.stderr); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
