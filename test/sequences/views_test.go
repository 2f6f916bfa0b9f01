package sequences

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/jobstate"
	"mp/run/checkpoint"
)

// checkViews compares every view of the studied run with the model.
func (s *study) checkViews() error {
	if s.isOnCluster {
		// A new copy has only what the cluster has.
		if err := os.RemoveAll(s.studied.dir); err != nil {
			return err
		}
		if err := runUnlogged(s.clientArgs("jobs", "fetch", s.studied.job, "--out="+s.studied.dir)...).expectSuccess(); err != nil {
			return err
		}
	}

	if last := s.readHeader(checkpoint.WeightsLast).Meta; s.epochSteps == 0 { // the first run ends with a whole epoch
		s.epochSteps = last.Step / last.Epoch
	}

	checkpoints := map[string]string{}
	for _, weights := range []string{checkpoint.WeightsBest, checkpoint.WeightsLast} {
		checkpoints[weights] = s.readHeader(weights).Name
	}
	want := countFigures(s.studied.attacks, checkpoints)
	return errors.Join(
		s.checkBestWeights(), s.checkResultLists(want), s.checkRunList(want), s.checkTables(want), s.checkReport(want),
		s.checkPage(want), s.checkTensorBoard(want), s.checkMLflow(want), s.checkPython(want))
}

// checkBestWeights checks that the best weights are those of the best epoch of the current method.
func (s *study) checkBestWeights() error {
	var history struct {
		Validations []struct {
			Epoch int
			Top1  float64
		}
	}
	if err := runUnlogged("runs", "results", s.studied.dir, "--print-history", "--json").decode(&history); err != nil {
		return err
	}

	best := s.readHeader(checkpoint.WeightsBest).Meta
	if best.Epoch <= s.studied.methodEpoch {
		return fmt.Errorf("the best weights are of epoch %d, but the method changed after epoch %d", best.Epoch, s.studied.methodEpoch)
	}
	last := s.readHeader(checkpoint.WeightsLast).Meta
	for _, v := range history.Validations {
		isCandidate := v.Epoch > s.studied.methodEpoch && v.Epoch < last.Epoch
		if isCandidate && v.Top1 > best.BestTop1 || v.Epoch == best.Epoch && v.Top1 != best.BestTop1 {
			return fmt.Errorf("the best weights, of epoch %d, have %.2f %%, but epoch %d has %.2f %%", best.Epoch, best.BestTop1, v.Epoch, v.Top1)
		}
	}
	return nil
}

func (s *study) checkResultLists(want wantedFigures) error {
	args := append([]string{"runs", "results"}, s.locate()...)
	var listing listedResults
	if err := runUnlogged(append(args, "--json")...).decode(&listing); err != nil {
		return err
	}
	printed := runUnlogged(args...)
	return errors.Join(printed.expectSuccess(),
		listing.check("mp runs results --json", want),
		compareFigures("mp runs results", parseResultList(printed.stdout), want.attacks))
}

// listedResults is the JSON of `mp runs results`.
type listedResults struct {
	Results []struct {
		ID, State string
		Lines     []struct {
			Name    string
			Figures attackFields
		}
	}
}

func (l listedResults) check(view string, want wantedFigures) error {
	states := map[string]string{}
	var current []figure
	for _, r := range l.Results {
		states[r.ID] = r.State
		if r.State == "current" {
			current = append(current, r.Lines[0].Figures.toFigure(r.Lines[0].Name))
		}
	}
	if !maps.Equal(states, want.states) {
		return fmt.Errorf("%s has the states %v, want %v", view, states, want.states)
	}
	return compareFigures(view, current, want.attacks)
}

// runSummary is what the list of runs and the page's comparison have of a run.
type runSummary struct {
	Name, State string
	Robust      []struct {
		Attacks string
		accuracyFields
	}
}

func (r runSummary) listFigures() (all []figure) {
	for _, w := range r.Robust {
		all = append(all, newFigure(w.Clean, w.Top1, findAttackNames(w.Attacks)...))
	}
	return all
}

func (s *study) checkRunList(want wantedFigures) error {
	args := []string{"runs", "--runs=" + filepath.Dir(s.studied.dir)}
	var list struct{ Runs []runSummary }
	if err := runUnlogged(append(args, "--json")...).decode(&list); err != nil {
		return err
	}
	i := slices.IndexFunc(list.Runs, func(r runSummary) bool { return r.Name == s.runName() })
	if i < 0 || list.Runs[i].State != s.studied.state {
		return fmt.Errorf("mp runs --json lacks %s in the state %s: %+v", s.runName(), s.studied.state, list.Runs)
	}

	figures := list.Runs[i].listFigures()
	err := errors.Join(compareFigures("mp runs --json", figures, s.listTableRows(want)), want.checkHeadline("mp runs --json", figures))
	if robust := list.Runs[i].Robust; len(robust) > 0 {
		printed := runUnlogged(args...).stdout
		if cell := fmt.Sprintf(" %.2f / %.2f %% [", robust[0].Clean, robust[0].Top1); !strings.Contains(printed, cell) {
			return errors.Join(err, fmt.Errorf("mp runs lacks %q:\n%s", cell, printed))
		}
	}
	return err
}

// listedTable is the JSON of `mp runs table`.
type listedTable struct {
	Rows []struct {
		Attacks       string
		Clean, Robust *struct{ Mean float64 }
	}
}

func (t listedTable) listFigures() (all []figure) {
	for _, row := range t.Rows {
		if row.Robust != nil {
			all = append(all, newFigure(row.Clean.Mean, row.Robust.Mean, findAttackNames(row.Attacks)...))
		}
	}
	return all
}

// listTableRows returns the wanted figures of a table or a list of runs, in which an unfinished run does not count.
func (s *study) listTableRows(want wantedFigures) []figure {
	if s.studied.state != jobstate.Done {
		return nil
	}
	return want.worstCases
}

func (s *study) checkTables(want wantedFigures) error {
	args := append([]string{"runs", "table"}, s.locate()...)
	var table listedTable
	if err := runUnlogged(append(args, "--json")...).decode(&table); err != nil {
		return err
	}
	printed := runUnlogged(args...)
	return errors.Join(printed.expectSuccess(),
		compareFigures("mp runs table --json", table.listFigures(), s.listTableRows(want)),
		compareFigures("mp runs table", parseTable(printed.stdout), s.listTableRows(want)))
}

func (s *study) checkReport(want wantedFigures) error {
	out := s.newOutput()
	if err := runUnlogged("report", s.studied.dir, "--out="+out, "--no-compute").expectSuccess(); err != nil {
		return err
	}
	page, err := os.ReadFile(filepath.Join(out, "report.html"))
	return errors.Join(err, compareFigures("the report", parseReport(string(page)), want.listWithCombinations()))
}

func (s *study) getJSON(path string, reply any) error {
	response, err := s.page.Client().Get(s.page.URL + path)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s", path, response.Status)
	}
	return json.NewDecoder(response.Body).Decode(reply)
}

// checkPage checks the data that the page displays.
func (s *study) checkPage(want wantedFigures) error {
	var listing listedResults
	var table listedTable
	var comparison struct{ Runs map[string]runSummary }
	var view struct {
		WorstCases []struct {
			accuracyFields
			Attacks []struct {
				Name string
				accuracyFields
			}
		} `json:"worst_cases"`
	}
	name := s.runName()
	err := errors.Join(
		s.getJSON("/api/runs/"+name+"/stored", &listing), s.getJSON("/api/runs/"+name+"/attacks", &view),
		s.getJSON("/api/table?view=runs&run="+name, &comparison), s.getJSON("/api/table?format=json&run="+name, &table))
	if err != nil {
		return err
	}

	var attacks, worstCases []figure
	for _, w := range view.WorstCases {
		var names []string
		for _, a := range w.Attacks {
			names = append(names, findAttackNames(a.Name)...)
			attacks = append(attacks, newFigure(a.Clean, a.Top1, findAttackNames(a.Name)...))
		}
		worstCases = append(worstCases, newFigure(w.Clean, w.Top1, names...))
	}
	return errors.Join(
		listing.check("the page's results", want),
		compareFigures("the page's attacks", attacks, want.attacks),
		compareFigures("the page's worst cases", worstCases, want.worstCases),
		compareFigures("the page's comparison", comparison.Runs[name].listFigures(), s.listTableRows(want)),
		want.checkHeadline("the page's worst cases", worstCases),
		want.checkHeadline("the page's comparison", comparison.Runs[name].listFigures()),
		compareFigures("the page's table", table.listFigures(), s.listTableRows(want)))
}

func (s *study) checkTensorBoard(want wantedFigures) error {
	got, err := readTensorBoard(s.studied.dir)
	return errors.Join(err, compareFigures("TensorBoard", got, want.attacks))
}

func (s *study) checkMLflow(want wantedFigures) (mismatch error) {
	// Only a coordinator sends results after the command has ended.
	err := s.poll("MLflow", func() (bool, error) {
		mismatch = compareFigures("MLflow", parseMetrics(s.tracker.listLatest(s.runName())), want.listWithCombinations())
		return mismatch == nil || !s.isOnCluster, nil
	})
	return errors.Join(err, mismatch)
}

const pythonViews = `
import json, sys
sys.path.insert(0, "../../python")
import mp_trainer
run = sys.argv[1]
print(json.dumps({"results": mp_trainer.results(run, only_current=False), **mp_trainer.table(run)}))
`

func (s *study) checkPython(want wantedFigures) error {
	var stderr strings.Builder
	python := exec.Command(s.python, "-c", pythonViews, s.studied.dir)
	python.Env = slices.Concat(os.Environ(), s.withoutLibtorch, []string{"PATH=" + s.path("bin")})
	python.Stderr = &stderr
	printed, err := python.Output()
	if err != nil {
		return fmt.Errorf("run Python: %w\n%s", err, &stderr)
	}

	var got struct {
		listedResults
		listedTable
	}
	if err := json.Unmarshal(printed, &got); err != nil {
		return err
	}
	return errors.Join(got.check("mp_trainer.results", want), compareFigures("mp_trainer.table", got.listFigures(), s.listTableRows(want)))
}
