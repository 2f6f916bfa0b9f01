package layouts

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/propose"
	"mp/data/layout/reading"
)

const defaultLayouts = 200

var (
	numLayouts = flag.Int("layouts", defaultLayouts, "number of datasets to generate")
	firstSeed  = flag.Uint64("first", 0, "seed of the first dataset")
	scale      = flag.Int("scale", 1, "factor for the number of images")
	keepDir    = flag.String("keep", "", "folder in which to keep the minimized datasets that fail")
	maxReports = flag.Int("reports", 10, "number of failures to minimize and report")
)

// maxAskedPercent bounds the datasets that stop, so that stopping at all of them fails.
const maxAskedPercent = 75

// maxDeadEndPercent bounds the questions that lack the intended answer. These datasets combine many oddities, and need a second answer.
const maxDeadEndPercent = 0.5

func TestGeneratedLayoutsAreRecoveredOrAskedAbout(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(800)) // the live heap is tiny
	scratch := scratchDir(t)
	counts := map[outcome]int{}
	failures := 0
	reported := map[string]bool{}
	secondRuns := 0
	for i := range *numLayouts {
		d := generate(*firstSeed+uint64(i), nil)
		result, _ := run(t, d, scratch)
		if d.hasSecondRun {
			secondRuns++
		}
		counts[result]++
		isTolerated := result == deadEnd && 100*float64(counts[result]) <= maxDeadEndPercent*float64(*numLayouts)
		if !result.isFailure() || isTolerated {
			continue
		}
		if failures++; failures > *maxReports {
			continue
		}
		d = minimize(t, d, result, scratch)
		if cause := fmt.Sprint(result, d.made); !reported[cause] {
			reported[cause] = true
			_, explanation := run(t, d, scratch)
			t.Errorf("seed %d: %s with %v\n%s", d.seed, result, d.made, strings.ReplaceAll(explanation, scratch+"/", ""))
			if *keepDir != "" {
				writeFiles(t, d, filepath.Join(*keepDir, fmt.Sprint(d.seed)))
			}
		}
	}
	t.Logf("%d layouts: %v; %d were run again after deletions", *numLayouts, counts, secondRuns)
	if failures > 0 {
		t.Errorf("%d layouts fail", failures)
	}
	if stopped := counts[asked] + counts[refused]; *numLayouts >= 100 && 100*stopped > maxAskedPercent**numLayouts {
		t.Errorf("%d of %d layouts stop with a question or an error, want at most %d %%", stopped, *numLayouts, maxAskedPercent)
	}
}

func TestShardsWithoutAReadingOfferNoAnswer(t *testing.T) {
	for want, names := range map[string]string{
		"1.jpg twice":           "0.cls 0.jpg 1.cls 1.jpg 1.cls 1.jpg",
		"3 labels for 2 images": "0.cls 0.jpg 0.png 1.cls 1.jpg 2.cls 2.png",
	} {
		t.Run(want, func(t *testing.T) {
			var members []datatest.Member
			for name := range strings.FieldsSeq(names) {
				members = append(members, datatest.Member{Name: name, Content: name[:1]})
			}
			dir := t.TempDir()
			datatest.WriteFile(t, dir, "train-0.tar", datatest.Tar(t, members...))

			_, err := layout.Open(t.Context(), dir, reading.Options{})
			propose.CompleteQuestion(t.Context(), dir, reading.Options{}, err)
			datatest.WantError(t, err, want)
			if strings.Contains(err.Error(), "choose an interpretation") {
				t.Errorf("got %v, want no answers", err)
			}
		})
	}
}

// scratchDir returns an empty folder, in memory if possible: unpacking an archive syncs its file system.
func scratchDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "mp-layouts-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// run writes a dataset below scratch, checks it and removes it.
func run(t *testing.T, d *dataset, scratch string) (outcome, string) {
	dir := filepath.Join(scratch, "case")
	defer os.RemoveAll(dir)
	writeFiles(t, d, dir)
	return d.check(t.Context(), dir)
}

func writeFiles(t *testing.T, d *dataset, dir string) {
	created := map[string]bool{}
	for name, content := range d.files {
		file := filepath.Join(dir, name)
		if parent := filepath.Dir(file); !created[parent] {
			if err := os.MkdirAll(parent, 0o755); err != nil {
				t.Fatal(err)
			}
			created[parent] = true
		}
		if err := os.WriteFile(file, content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// minimize resets each decision of a failing dataset to its default, if the outcome stays the same.
func minimize(t *testing.T, d *dataset, failure outcome, scratch string) *dataset {
	for i := len(d.made) - 1; i >= 0; i-- {
		simpler := generate(d.seed, append(slices.Clone(d.reset), d.made[i].name))
		if result, _ := run(t, simpler, scratch); result == failure {
			d, i = simpler, min(i, len(simpler.made))
		}
	}
	return d
}
