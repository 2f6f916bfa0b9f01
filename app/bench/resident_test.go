package bench

import (
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// fakeResident returns the command of a resident process that logs its start and its tasks, and always replies the same.
func fakeResident(log, name, ready, reply string) *exec.Cmd {
	const script = `echo "start:$0" >> "$1"; echo "$2"; while read -r task; do echo "$0:$task" >> "$1"; echo "$3"; done`
	return exec.Command("sh", "-c", script, name, log, ready, reply)
}

func replying(ready, reply string) func(string) *exec.Cmd {
	return func(string) *exec.Cmd { return fakeResident(os.DevNull, "", ready, reply) }
}

func TestStepIsComparedWithFastestPeer(t *testing.T) {
	for otherFormat, want := range map[string]Row{
		"4":    {"m channels_last, fastest peer", 32, "images/s", 4, "torch.compile 8"},
		"0.25": {"m channels_last, fastest peer", 32, "images/s", 1, "PyTorch NCHW 32"},
	} {
		log := filepath.Join(t.TempDir(), "order")
		ours := func(string) *exec.Cmd { return fakeResident(log, "mp", "{}", `{"seconds": [0.25]}`) }
		torch := func(spec string) *exec.Cmd {
			name, seconds := "eager", "2"
			if strings.Contains(spec, `"compile":true`) {
				name, seconds = "compiled", "1"
			} else if strings.Contains(spec, `"other_format":true`) {
				name, seconds = "other", otherFormat
			}
			return fakeResident(log, name, "{}", `{"seconds": [`+seconds+`]}`)
		}
		rows, err := StepOptions{Repetitions: 2}.compareWithFastest(stepSpec{Model: "m", Mode: ModeChannelsLast, Batch: 8}, ours, torch)
		wantRows := []Row{{"m channels_last", 32, "images/s", 8, "PyTorch 4"}, {"m channels_last", 32, "images/s", 4, "torch.compile 8"}, want}
		if err != nil || !slices.Equal(rows, wantRows) {
			t.Errorf("got %+v, %v; want %+v", rows, err, wantRows)
		}
		order, _ := os.ReadFile(log)
		const wantOrder = "start:mp start:eager start:compiled start:other mp: eager: compiled: other: eager: compiled: other: mp:"
		if got := strings.Join(strings.Fields(string(order)), " "); got != wantOrder {
			t.Errorf("processes ran as %s, want %s", got, wantOrder)
		}
	}
}

func TestResidentFailureIsReported(t *testing.T) {
	for script, want := range map[string]string{
		`echo trace >&2; echo "No module named 'torch'" >&2; exit 1`: "No module named 'torch'",
		`echo {}; read -r task; echo "out of memory" >&2; exit 1`:    "out of memory",
		`echo {}`:                          "exited without a result",
		`echo hello; cat`:                  "printed no result",
		`echo {}; read -r task; echo "{}"`: "printed no timings",
	} {
		all, err := startResidents(variant{command: func(string) *exec.Cmd { return exec.Command("sh", "-c", script) }})
		if err == nil {
			_, err = all.compare(1, "")
			all.stop()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s gives error %v, want one with %q", script, err, want)
		}
	}
}

func TestAttacksNeedEqualPasses(t *testing.T) {
	o := AttackOptions{StepOptions: StepOptions{Repetitions: 1}, Attacks: []string{AttackAPGDT}}
	spec := stepSpec{Model: "m", Mode: ModePerCore, Batch: 8, Steps: 20, Threads: 3}
	ours := replying("{}", `{"seconds": [2], "passes": 22}`)
	rows, err := o.compareAttacks(spec, ours, replying(`{"name": "compiled"}`, `{"seconds": [4], "passes": 22}`))
	if want := (Row{"m apgd-t-20 crew", 12, "images/s", 6, "compiled 2"}); err != nil || rows[0] != want {
		t.Errorf("three processes: got %+v, %v; want %+v", rows, err, want)
	}
	if _, err := o.compareAttacks(spec, ours, replying("{}", `{"seconds": [4], "passes": 23}`)); err == nil || !strings.Contains(err.Error(), "22 passes") {
		t.Errorf("got error %v, want one about the passes", err)
	}
}

func TestPredictionsNeedEqualLogits(t *testing.T) {
	for _, c := range []struct{ mode, logits, want string }{
		{ModeChannelsLast, "[3, 4, 30, 40.01]", ""},
		{ModeChannelsLast, "[3, 4.01, 30, 40]", "logits of image 0 differ"},
		{ModeBF16, "[3, 4.1, 30, 40]", ""},
		{ModeBF16, "[3, 4, 40, 30]", "logits of image 1 differ"},
		{ModeChannelsLast, "[]", "got 0 and 4 logits"},
	} {
		spec := stepSpec{Model: "m", Mode: c.mode, Batch: 2}
		row, err := comparePredictions(1, newVariant("mp", spec, replying(`{"logits": `+c.logits+`}`, `{"seconds": [1]}`)),
			newPeer("peer", spec, replying(`{"logits": [3, 4, 30, 40]}`, `{"seconds": [2]}`)))
		if (err != nil) != (c.want != "") || err != nil && !strings.Contains(err.Error(), c.want) || err == nil && row.Ratio != 2 {
			t.Errorf("%+v: got %+v, %v", c, row, err)
		}
	}
	if checkLogits(stepSpec{Batch: 1}, []float32{float32(math.NaN())}, []float32{1}) == nil {
		t.Error("NaN agrees with 1")
	}
}

// ResNet-18 has 1.814 billion multiply-adds at 224 px (torchvision's table of models).
func TestPeakRowCountsNominalOperations(t *testing.T) {
	peak := peakMeter{gflops: map[string]float64{ModeFP32: 100, ModeBF16: 400}}
	for mode, want := range map[string]float64{ModeChannelsLast: .3628, ModeBF16: .0907} {
		row, err := peak.peakRow(t.Context(), "m", stepSpec{Model: "resnet18", Mode: mode, Size: 224}, 10)
		if err != nil || math.Abs(row.Value/36.28-1) > .001 || math.Abs(row.Ratio/want-1) > .001 {
			t.Errorf("%s: got %+v, %v; want 36.28 GFLOP/s and the fraction %g", mode, row, err, want)
		}
	}
}
