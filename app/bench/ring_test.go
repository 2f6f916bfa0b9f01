package bench

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"mp/test/testenv"
)

func TestRingVariantsAlternate(t *testing.T) {
	log := filepath.Join(t.TempDir(), "order")
	fakeVariant := func(name, seconds string) ringVariant {
		return ringVariant{name, func(spec string) *exec.Cmd {
			return exec.Command("sh", "-c", `case "$3" in *'"rank":0'*) echo "$0" >> "$1"; echo "$2";; esac`, name, log, seconds, spec)
		}}
	}
	variants := []ringVariant{fakeVariant("gloo", "[[0.4, 0.2, 9], [2]]"), fakeVariant(RingSum, "[[0.1], [1]]")}
	spec := ringSpec{Size: 3, Machines: 1, Lengths: []int{1, 2}}
	times, err := measureRingVariants(spec, variants, 2)
	if err != nil {
		t.Fatal(err)
	}
	rows := ringRows(spec, []float64{30, 60}, variants, times)
	if len(rows) != 2 {
		t.Fatalf("got rows %+v, want 2", rows)
	}
	labelsMatch := rows[0].Name == "3 x 30 MB sum" && rows[0].Unit == "GB/s"
	if !labelsMatch || rows[0].Ratio != 4 || rows[1].Ratio != 2 {
		t.Errorf("rows are %+v, want 30 MB four times and 60 MB twice as fast as gloo", rows)
	}
	if got := rows[0].Value; got < .399 || got > .401 { // 2 * 2/3 * 30 MB in 0.1 s
		t.Errorf("bandwidth is %g GB/s, want 0.4", got)
	}
	order, err := exec.Command("cat", log).Output()
	if err != nil {
		t.Fatal(err)
	}
	if got, want := strings.Join(strings.Fields(string(order)), " "), "gloo sum sum gloo"; got != want {
		t.Errorf("processes ran as %s, want %s", got, want)
	}
}

func TestRankFailureIsReported(t *testing.T) {
	command := func(spec string) *exec.Cmd {
		return exec.Command("sh", "-c", `case "$0" in *'"rank":1'*) echo trace >&2; echo "no such thing" >&2; exit 3;; esac; exec sleep 60`, spec)
	}
	_, err := runRingRanks(ringSpec{Size: 2, Lengths: []int{1}}, command)
	if err == nil || !strings.Contains(err.Error(), "rank") {
		t.Errorf("error is %v, want one that names a rank", err)
	}
}

// runRanksInProcess runs the reduction with all ranks in this process.
func runRanksInProcess(t *testing.T, spec ringSpec) {
	t.Helper()
	spec.Dir, spec.Rounds, spec.Lengths = t.TempDir(), 1, []int{1000, 100_000}
	errs := make(chan error, spec.Size)
	for rank := range spec.Size {
		spec := spec
		spec.Rank = rank
		go func() {
			group, leave, err := joinRing(t.Context(), spec)
			if err == nil {
				defer leave()
				for _, n := range spec.Lengths {
					if err = newAllReduceCall(spec, group, n)(t.Context()); err != nil {
						break
					}
				}
			}
			if err == nil {
				_, err = group.Exchange(t.Context(), nil) // a barrier, so that no rank exits early
			}
			errs <- err
		}()
	}
	for range spec.Size {
		if err := <-errs; err != nil {
			t.Errorf("%+v: %v", spec, err)
		}
	}
}

func TestRanksRunEveryReduction(t *testing.T) {
	for _, what := range []string{RingSum, RingShards} {
		runRanksInProcess(t, ringSpec{Size: 2, Machines: 1, What: what})
	}
	runRanksInProcess(t, ringSpec{Size: 3, Machines: 2, What: RingSum})
	runRanksInProcess(t, ringSpec{Size: 2, Machines: 2, What: RingSum})
}

func TestGlooScriptPrintsTimings(t *testing.T) {
	t.Parallel()
	python := testenv.Python(t)
	gloo := func(spec string) *exec.Cmd { return exec.Command(python, "-c", glooRing, spec) }
	seconds, err := runRingRanks(ringSpec{Size: 2, Lengths: []int{10, 1000}, Rounds: 2}, gloo)
	if err != nil || len(seconds[1]) != 2 {
		t.Errorf("got %v, %v; want two calls of two lengths", seconds, err)
	}
}
