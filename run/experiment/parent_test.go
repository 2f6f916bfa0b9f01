package experiment

import (
	"compress/zlib"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"mp/internal/graphtext"
	"mp/internal/lists"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/stored"
)

// saveAt writes the run's best or latest checkpoint with its job, and returns its path.
func (r *testRun) saveAt(pointer string, update int) string {
	spec, err := run.Spec(r.dir)
	check(r.t, err)
	encoded, err := json.Marshal(spec)
	check(r.t, err)

	name := fmt.Sprint(pointer, "-", update)
	tensors := []checkpoint.Tensor{checkpoint.FromFloat32s(hashText(r.dir+name), []int64{1}, []float32{1})}
	state := &checkpoint.State{Model: tensors, Meta: checkpoint.Meta{Epoch: 1, Step: update, Job: encoded}}
	if pointer == checkpoint.LatestFile {
		state.Optimizer = tensors
	}
	_, err = checkpoint.Write(filepath.Join(r.dir, rundir.CheckpointsFolder), name, state)
	check(r.t, err)
	r.write("checkpoints/"+pointer, name)
	return filepath.Join(r.dir, rundir.CheckpointsFolder, name)
}

// newChild returns a finished run with the inputs that mp stores. Earlier releases wrote no record.
func newChild(t *testing.T, dir, options string, hasRecord bool) *testRun {
	r := &testRun{t: t, dir: dir, data: "original", now: time.Unix(1e9, 0)}
	check(t, os.MkdirAll(filepath.Join(dir, rundir.CheckpointsFolder), 0o755))
	r.train(strings.Count(options, "resume:"), options)
	r.save("final")

	spec, err := run.Spec(dir)
	check(t, err)
	check(t, run.StoreInitial(dir, spec))
	if hasRecord {
		record, err := stored.EncodeParentRecord(spec)
		check(t, err)
		r.write(rundir.ParentRecordPath(record), string(record))
	}
	return r
}

func checkRows(t *testing.T, table *Table, counts, text string) {
	t.Helper()
	printed := table.Layout().Text()
	if got := fmt.Sprint(lists.Map(table.Rows, func(r Row) int { return r.Count })); got != counts {
		t.Errorf("got the counts %s, want %s:\n%s", got, counts, printed)
	}
	if !strings.Contains(printed, text) {
		t.Errorf("want %q in\n%s", text, printed)
	}
}

func TestParentsDecideTheRows(t *testing.T) {
	// A start returns the options of a child, given its parent with seed i. Both children have seed 0.
	type start func(parent *testRun, i int) string
	resume := func(p *testRun, _ int) string { return "resume: " + p.saveAt("latest", 5) }
	resumeLater := func(p *testRun, i int) string { return "resume: " + p.saveAt("latest", 5+i) }
	initBest := func(p *testRun, i int) string { return "init: " + p.saveAt("best", 5+i) }
	teach := func(p *testRun, i int) string {
		return fmt.Sprintf("training-method: 'm.py:f', method-sha256: a, teacher-sha256: t%d, teacher: %s", i, p.saveAt("best", 5+i))
	}
	otherLR := func(next start) start {
		return func(p *testRun, i int) string {
			p.train(0, fmt.Sprintf("seed: %d, lr: 0.%d", i, i+1))
			return next(p, i)
		}
	}
	resumeTwice := func(p *testRun, i int) string {
		return resume(newChild(p.t, p.dir+"-second", resume(p, i), true), i)
	}

	for _, c := range []struct {
		name         string
		start        start
		hasRecord    bool
		counts, text string
	}{
		{"seeds", resume, true, "[2]", "70.00 ± 0.00"},
		{"option", otherLR(resume), true, "[1 1]", "parent.lr"},
		{"point", resumeLater, true, "[1 1]", "another run until update 6"},
		{"best epochs", initBest, true, "[2]", "70.00 ± 0.00"},
		{"option of init", otherLR(initBest), true, "[1 1]", "parent.lr"},
		{"seeds of teachers", teach, true, "[2]", "70.00 ± 0.00"},
		{"option of teachers", otherLR(teach), true, "[1 1]", "teacher.lr"},
		{"seeds of grandparents", resumeTwice, true, "[2]", "70.00 ± 0.00"},
		{"option of grandparents", otherLR(resumeTwice), true, "[1 1]", "parent.parent.lr"},
		{"early stops", func(p *testRun, i int) string {
			p.train(0, fmt.Sprint("early-stop: 2, seed: ", i))
			return resumeLater(p, i)
		}, true, "[2]", "70.00 ± 0.00"},
		{"dataset", func(p *testRun, i int) string {
			p.data = fmt.Sprint(i)
			p.train(0, "")
			return resume(p, i)
		}, true, "[1 1]", "parent.data-sha256"},
		{"change after the checkpoint", func(p *testRun, i int) string {
			options := resume(p, i)
			p.train(5, fmt.Sprintf("seed: %d, lr: 0.%d", i, i+1))
			return options
		}, true, "[2]", "70.00 ± 0.00"},
		{"released seeds", resume, false, "[2]", "known only by the options in its checkpoint"},
		{"released option", otherLR(resume), false, "[1 1]", "parent.lr"},
		{"released grandparents", otherLR(resumeTwice), false, "[1 1]", "parent.weights-sha256"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			parents := t.TempDir()
			children := t.TempDir()
			for i, name := range []string{"a", "b"} {
				parent := newTestRun(t, parents, name, fmt.Sprint("seed: ", i))
				newChild(t, filepath.Join(children, name), c.start(parent, i), c.hasRecord)
			}
			check(t, os.RemoveAll(parents))
			checkRows(t, readTable(t, children, Config{}), c.counts, c.text)
		})
	}
}

func TestNewSeedJoinsReleasedOneOfTheSameParent(t *testing.T) {
	parent := newTestRun(t, t.TempDir(), "first", "early-stop: 2")
	options := "training-method: 'm.py:f', method-sha256: a, teacher-sha256: t, teacher: " + parent.saveAt("best", 3) + ", init: " + parent.saveAt("latest", 5)
	runs := t.TempDir()
	newChild(t, filepath.Join(runs, "a"), options, false)
	newChild(t, filepath.Join(runs, "b"), options+", seed: 1", true)
	checkRows(t, readTable(t, runs, Config{}), "[2]", "start from the same checkpoint")
}

func TestParentRecord(t *testing.T) {
	first := newTestRun(t, t.TempDir(), "first", "lr: 0.25")
	child := newChild(t, t.TempDir(), "resume: "+first.saveAt("latest", 5), true)

	t.Run("is inherited by a repetition", func(t *testing.T) {
		spec, err := run.Spec(child.dir)
		check(t, err)
		again := newChild(t, t.TempDir(), "resume: "+run.LocateInputs(child.dir, spec).Resume, true)
		if got := fmt.Sprint(stored.Read(stored.Source{Dir: again.dir}).Parents()); !strings.Contains(got, "resumed from update 5 of first") {
			t.Errorf("got %s", got)
		}
	})
	t.Run("is not a user's file", func(t *testing.T) {
		kept, err := run.UserFiles(child.dir)
		check(t, err)
		if slices.ContainsFunc(kept, func(name string) bool { return strings.Contains(name, rundir.InputsFolder) }) {
			t.Errorf("removal would keep %v", kept)
		}
	})
	t.Run("is reported if damaged", func(t *testing.T) {
		paths, err := filepath.Glob(filepath.Join(child.dir, "inputs/parent-*"))
		check(t, err)
		text, err := os.ReadFile(paths[0])
		check(t, err)
		check(t, os.WriteFile(paths[0], []byte(strings.ReplaceAll(string(text), "0.25", "0.75")), 0o644))

		table := readTable(t, "", Config{}, child.dir)
		checkRows(t, table, "[1]", "is corrupt")
		if got := table.Rows[0].Runs[0].Parents[0].Options["lr"]; got != "0.25" {
			t.Errorf("got the parent's lr %s, want the checkpoint's 0.25", got)
		}
	})
}

func TestReleasedHashOfAParentsNetworkIsRecognized(t *testing.T) {
	const network = "model: net.safetensors, graph: %q, "
	for name, start := range map[string]string{
		"same network":  "resume: %[1]s, model: net.safetensors, graph: %[2]q",
		"other network": "init-partial: true, init: %[1]s",
		"teacher":       "training-method: 'm.py:f', method-sha256: a, teacher-sha256: t, teacher: %[1]s",
	} {
		t.Run(name, func(t *testing.T) {
			runs := t.TempDir()
			for seed, level := range []int{zlib.BestCompression, zlib.NoCompression} {
				graph := compressGraph(t, strings.Repeat("{}", 50), level)
				parent := newTestRun(t, t.TempDir(), "parent", fmt.Sprintf(network+"seed: %d", graph, seed))
				child := newChild(t, filepath.Join(runs, fmt.Sprint(seed)), fmt.Sprintf(start, parent.saveAt("latest", 5), graph), false)
				spec, err := run.Spec(child.dir)
				check(t, err)
				if spec.Teacher != "" {
					_, err = run.StoreTeacher(child.dir, spec)
					check(t, err)
				}
				record, err := stored.EncodeParentRecord(spec)
				check(t, err)
				released := strings.ReplaceAll(string(record), graphtext.Hash(graph), hashText(graph))
				child.write(rundir.ParentRecordPath([]byte(released)), released)
			}
			checkRows(t, readTable(t, runs, Config{}), "[2]", "70.00 ± 0.00")
		})
	}
}
