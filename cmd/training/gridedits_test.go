package training

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"mp/app/eval/adversarial"
	"mp/app/grid"
	"mp/internal/exitcode"
	"mp/internal/glob"
	tables "mp/run/experiment"
	"mp/run/result"
	"mp/test/cmdtest"
	"mp/test/testenv"
)

// An edit switches one part of a study between two versions, so repeating it reverts it.
type edit string

const (
	editSeeds       edit = "seeds"
	editFirstStage  edit = "first stage"
	editSecondStage edit = "second stage"
	editEps         edit = "eps"
	editTrainLabels edit = "training labels"
	editTestLabels  edit = "test labels"
	editSurrogate   edit = "surrogate"
	withdrawResult  edit = "withdrawal"

	// These need Python.
	editMethod     edit = "module of the method"
	editAttackLoss edit = "module of the attack"
	editComment    edit = "comment"
)

const studyFunctions = `
from mp_trainer import ce
from study_constants import ATTACK, METHOD

def penalized(s):
    logits = s.net(s.x)
    return ce(logits, s.y) + METHOD * logits.square().mean(1)

def shifted(s, adv):
    logits = s.net(adv)
    return ce(logits, s.y) + ATTACK * logits.mean(1)
`

// editedStudy is a grid of two stages, with a simple model of what it must compute.
type editedStudy struct {
	gridFixture
	usesPython bool
	version    map[edit]int    // 0 or 1
	computed   map[string]bool // runs and attacks, by the versions that they depend on
	latest     []grid.RunStatus
}

func newEditedStudy(t *testing.T, f gridFixture, usesPython bool) *editedStudy {
	s := &editedStudy{gridFixture: f, usesPython: usesPython, version: map[edit]int{}, computed: map[string]bool{}}
	mustSucceed(t, os.CopyFS(filepath.Join(f.data, "test"), os.DirFS(filepath.Join(f.data, "val"))))
	s.trainSurrogate(t)
	return s
}

// trainSurrogate uses a dataset that is never edited, so that a version always has the same weights.
func (s *editedStudy) trainSurrogate(t *testing.T) {
	f := newGridFixture(t)
	f.runs = s.runs
	cmdtest.Train(t, f.write(t, fmt.Sprintf("name: source\nbatch-size: 8\nseed: %d", s.version[editSurrogate]))...)
}

// writeFiles writes the study's code, and returns the text of its job file.
func (s *editedStudy) writeFiles(t *testing.T) string {
	v := s.version
	method := ""
	loss := "ce"
	if s.usesPython {
		source := filepath.Join(filepath.Dir(s.file), "functions.py")
		constants := fmt.Appendf(nil, "METHOD = 0.%d1\nATTACK = %d.5\n", v[editMethod], v[editAttackLoss])
		mustSucceed(t, os.WriteFile(filepath.Join(filepath.Dir(source), "study_constants.py"), constants, 0o644))
		mustSucceed(t, os.WriteFile(source, fmt.Appendf(nil, "# version %d%s", v[editComment], studyFunctions), 0o644))
		method = fmt.Sprintf("training-method: %q", source+":penalized")
		loss = source + ":shifted"
	}
	return fmt.Sprintf(`%s
batch-size: 12
grid: {seed: %s}
stages:
  - {name: first, epochs: 2, lr: 0.0%d}
  - {name: second, from-epoch: 1, weight-decay: 0.%d}
attacks:
  - {stage: second, attack: pgd, steps: 2, loss: %q, eps: %s, split: test, threads: 1}
  - {stage: first, attack: fgsm, eps: 32/255, surrogate: source, threads: 1}`,
		method, []string{"[0]", "[0, 1]"}[v[editSeeds]], 2+v[editFirstStage], 1+v[editSecondStage], loss, []string{"32/255", "[32/255, 64/255]"}[v[editEps]])
}

// listWork returns a key for each run and each attack of the current version.
func (s *editedStudy) listWork() (runs, attacks []string) {
	v := s.version
	for seed := range 1 + v[editSeeds] {
		first := fmt.Sprint(seed, v[editFirstStage], v[editTrainLabels], v[editMethod])
		second := fmt.Sprint(first, "second", v[editSecondStage])
		runs = append(runs, first, second)
		attacks = append(attacks, fmt.Sprint(first, "fgsm", v[editSurrogate]))
		for eps := range 1 + v[editEps] {
			attacks = append(attacks, fmt.Sprint(second, "pgd", eps, v[editTestLabels], v[editAttackLoss]))
		}
	}
	return runs, attacks
}

func (s *editedStudy) apply(t *testing.T, e edit) {
	s.version[e] ^= 1
	switch e {
	case editTrainLabels:
		s.relabel(t, "train", s.version[e])
	case editTestLabels:
		s.relabel(t, "test", s.version[e])
	case editSurrogate:
		s.trainSurrogate(t)
	case withdrawResult:
		first := s.latest[0]
		record := result.Read(s.locate(t, first), nil).Current()[0]
		cmdtest.RunJSON(t, new(any), s.withSource("runs", "withdraw", cmp.Or(first.Job, first.Directory), record.ShortID())...)
		cmdtest.WantAll(t, fmt.Sprint(s.readTable(t).Notes), "surrogate=source threads=1 is missing")
		_, attacks := s.listWork()
		delete(s.computed, attacks[0])
	}
}

func (s *editedStudy) relabel(t *testing.T, split string, version int) {
	paths := []string{filepath.Join(s.data, split, "green", "0.png"), filepath.Join(s.data, split, "red", "moved.png")}
	mustSucceed(t, os.Rename(paths[1-version], paths[version]))
}

// repeat runs the grid, which must compute exactly what it has never computed.
func (s *editedStudy) repeat(t *testing.T) {
	countNew := func(keys []string) int {
		before := len(s.computed)
		for _, key := range keys {
			s.computed[key] = true
		}
		return len(s.computed) - before
	}
	training := "starting"
	if s.isOnCluster() {
		training = "submitted"
	}

	runs, attacks := s.listWork()
	var log string
	s.latest, log = s.run(t, exitcode.Done, s.writeFiles(t))
	wantActions(t, log, map[string]int{training: countNew(runs), "attacking": countNew(attacks)})
}

func (f gridFixture) readTable(t *testing.T) (table tables.Table) {
	t.Helper()
	cmdtest.RunJSON(t, &table, f.withSource("runs", "table", "study")...)
	return table
}

// runLocation matches what a run's name in a table has besides the name that the grid gave it.
var runLocation = regexp.MustCompile(`"[^"]*(study--[\w.-]*?-[0-9a-f]{8})[\w-]*`)

// formatComparable returns the table without what depends on when and where its runs were trained.
func formatComparable(t *testing.T, table tables.Table) string {
	table.Superseded = nil
	notes := map[string]int{}
	for _, note := range table.Notes {
		notes[note.Text] = len(note.Runs)
	}
	table.Notes = nil
	for _, row := range table.Rows {
		slices.SortFunc(row.Runs, func(a, b tables.RunResult) int { return cmp.Compare(a.Seed, b.Seed) })
	}
	text, err := json.MarshalIndent([]any{table, notes}, "", " ")
	mustSucceed(t, err)
	return runLocation.ReplaceAllString(string(text), `"$1`)
}

// checkEdits repeats a grid after each edit, and compares its table with that of the final files in an empty folder.
func checkEdits(t *testing.T, f gridFixture, edits []edit) {
	usesPython := slices.ContainsFunc(edits, func(e edit) bool { return e == editMethod || e == editAttackLoss || e == editComment })
	s := newEditedStudy(t, f, usesPython)
	s.repeat(t)
	for _, e := range edits {
		t.Log("edit:", e)
		s.apply(t, e)
		s.repeat(t)
	}
	edited := s.readTable(t)
	runs, attacks := s.listWork()
	if hasOldWork := len(s.computed) > len(runs)+len(attacks); hasOldWork != (len(edited.Superseded) > 0) {
		t.Errorf("the table lists %v as superseded, after computing %q", edited.Superseded, slices.Sorted(maps.Keys(s.computed)))
	}

	s.runs = t.TempDir()
	if s.isOnCluster() {
		s.gridFixture = s.onCluster(t)
	}
	clear(s.computed)
	s.trainSurrogate(t)
	s.repeat(t)
	if got, want := formatComparable(t, edited), formatComparable(t, s.readTable(t)); got != want {
		t.Errorf("after the edits, the table is\n%s\nbut in an empty folder it is\n%s", got, want)
	}
}

// drawEdits returns edits in a random order, some of them twice.
func drawEdits(seed uint64, distinct, reverted int) []edit {
	random := rand.New(rand.NewPCG(seed, 0))
	edits := []edit{editSeeds, editFirstStage, editSecondStage, editEps, editTrainLabels, editTestLabels, editSurrogate, withdrawResult}
	shuffle := func() { random.Shuffle(len(edits), func(i, j int) { edits[i], edits[j] = edits[j], edits[i] }) }
	shuffle()
	edits = slices.Concat(edits[:distinct], edits[:reverted])
	shuffle()
	return edits
}

func TestEditedGridHasTheTableOfItsFinalFiles(t *testing.T) {
	t.Parallel()
	t.Run("local", func(t *testing.T) { checkEdits(t, newGridFixture(t), drawEdits(1, 3, 1)) })
	t.Run("cluster", func(t *testing.T) {
		checkEdits(t, newGridFixture(t).onCluster(t), []edit{editFirstStage, editFirstStage, editTestLabels, editSurrogate, withdrawResult})
	})
}

func TestLongSequencesOfGridEdits(t *testing.T) {
	testenv.Long(t)
	t.Setenv("MP_PYTHON", testenv.Python(t))
	// Each trace takes seconds, so the code is edited in a short sequence of its own.
	sequences := map[string][]edit{"code": {editAttackLoss, editComment, editMethod, editMethod}}
	for seed := range uint64(4) {
		sequences[fmt.Sprint("seed", seed)] = drawEdits(seed, 8, 5)
	}
	for name, edits := range sequences {
		t.Run("local-"+name, func(t *testing.T) { checkEdits(t, newGridFixture(t), edits) })
		t.Run("cluster-"+name, func(t *testing.T) { checkEdits(t, newGridFixture(t).onCluster(t), edits) })
	}
}

func TestInputsOfAnAttackIncludeImportedModules(t *testing.T) {
	t.Setenv("MP_PYTHON", testenv.Python(t))
	s := &editedStudy{gridFixture: newGridFixture(t), usesPython: true, version: map[edit]int{}}
	readRequest := func() string {
		s.writeFiles(t)
		var inputs adversarial.Inputs
		loss := filepath.Join(filepath.Dir(s.file), "functions.py:shifted")
		cmdtest.RunJSON(t, &inputs, "attack", s.data, "--checkpoint", s.model, "--loss", loss, "--"+grid.InputsFlag)
		return inputs.FormatRequest("")
	}
	before := readRequest()
	s.apply(t, editAttackLoss)
	if after := readRequest(); after == before {
		t.Errorf("the request is still %s", after)
	}
}

func TestReleasedAttackOnOtherImagesIsMissing(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mustSucceed(t, exec.Command("tar", "-xzf", "../testdata/released/fec74ba/grid.tar.gz", "-C", dir).Run())
	records, err := glob.In(cmdtest.OnlyMatch(t, filepath.Join(dir, "runs", "*seed0*", "attacks")), "*.json")
	mustSucceed(t, err)
	text, err := os.ReadFile(records[0])
	mustSucceed(t, err)
	text = bytes.ReplaceAll(text, []byte(`"images_sha256":"`), []byte(`"images_sha256":"other`))
	mustSucceed(t, os.Remove(records[0]))
	mustSucceed(t, os.WriteFile(filepath.Join(filepath.Dir(records[0]), fmt.Sprintf("%x.json", sha256.Sum256(text))), text, 0o644))

	f := newGridFixture(t)
	var state grid.Result
	cmdtest.RunJSON(t, &state, "train", f.data, "--job", filepath.Join(dir, "seeds.yaml"), "--model", f.model,
		"--runs", filepath.Join(dir, "runs"), "--cpu", "--threads", "1", "--dry-run")
	wantStates(t, state.Runs, "trained:1 done:2")
}

func TestGridEditedWhileQueuedSupersedesItsJobs(t *testing.T) {
	t.Parallel()
	_, address := cmdtest.StartCoordinator(t, "--runs", t.TempDir())
	f := newGridFixture(t)
	f.command = []string{"submit", "--coordinator", address}
	old, _ := f.run(t, exitcode.Done, "grid: {seed: [1]}")
	_, log := f.run(t, exitcode.Done, "grid: {seed: [2]}")
	cmdtest.WantAll(t, log, "mp jobs cancel "+old[0].Job)
	if superseded := f.readTable(t).Superseded; len(superseded) != 1 {
		t.Errorf("the table lists %v as superseded, want the first job", superseded)
	}
}
