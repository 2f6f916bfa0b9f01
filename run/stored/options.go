package stored

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"mp/internal/graphtext"
	"mp/internal/lists"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/job"
	"mp/run/metrics"
)

// Options that a table has in addition to those of jobs.
const (
	dataHash             = "data-sha256"
	initHash             = "init-sha256"
	modelHash            = "model-sha256"
	methodHash           = "method-sha256"
	teacherHash          = "teacher-sha256"
	resumeHash           = "resume-sha256"  // of a resumed checkpoint whose training is unknown
	weightsHash          = "weights-sha256" // of a parent whose own origin is unknown
	earlierOptions       = "resumed-from"   // how a resumed run was trained before it got its final options
	hyperparameterPrefix = "method."
)

// ignoredOptions returns the options that do not define an experiment, or that others stand for.
func ignoredOptions() []string {
	return append(incidentalOptions(), strings.Fields(`name seed shard-changes resume given series replay
		graph hyperparameters method-graph method-source method-code init-by-seed ties-by-loss method-start revised-reading reading-revisions hold-out-versions
		class-aliases class-indices dataset-description`)...)
}

// incidentalOptions returns the user's options that affect only the rounding, or what a run writes.
func incidentalOptions() []string {
	return strings.Fields("device threads print-freq checkpoint-every checkpoint-interval keep-checkpoints pictures histograms")
}

// machineOptions returns the options that mp chooses for the available workers, which may change between seeds.
func machineOptions() []string { return []string{"shards", "reshard-after", "val-from"} }

// inputOptions returns the options that are read from the job file, because workers log their own paths, and
// no initial weights after a resume.
func inputOptions() []string {
	return strings.Fields("data val-data labels extra-data teacher init init-partial pretrained")
}

// namesByHash returns, for each hash of an input's content, the options that only name that input.
func namesByHash() map[string][]string {
	return map[string][]string{
		dataHash: {"data", "val-data", "labels", "extra-data"}, initHash: {"init"}, modelHash: {"model"},
		teacherHash: {"teacher"}, methodHash: {"training-method"},
	}
}

// phase is a part of training with the same options.
type phase struct {
	stage
	from      int    // update
	fromEpoch int    // completed at that update
	fromHash  string // of the weights at that update; may be empty
}

// setOptions prefers the options that workers logged to spec, the job file, which a user may have edited.
func (r *Run) setOptions(s Source, spec job.Spec, starts []*metrics.Start) {
	trained := newStage(spec)
	phases := listPhases(starts)
	if len(phases) > 0 {
		written := trained.Options
		trained = phases[len(phases)-1].stage
		trained.Options = maps.Clone(trained.Options)
		for _, name := range inputOptions() {
			trained.Options[name] = written[name]
		}
		spec.Init = cmp.Or(spec.Init, phases[0].Spec.Init)
		trained.Options["init"] = spec.Init
		trained.Spec.InitBySeed = spec.InitBySeed || phases[0].Spec.InitBySeed
	}

	r.Spec = trained.Spec
	r.Options = trained.Options
	r.content = trained.Content
	r.methodChange = findMethodChange(phases)
	r.setOrigin(s, spec, phases)
	if r.IsDone() && r.Options[dataHash] == "" {
		r.Notes = append(r.Notes, "the log has no hash of the dataset, so its path is compared")
	}
}

func listOptions(spec job.Spec) Values {
	isAdversarial := spec.IsAdversarial()
	v := spec.ListValues(func(o job.Option) bool {
		isInapplicable := strings.HasPrefix(o.Name, "adv-") && !isAdversarial
		return o.Optional || isInapplicable
	})
	if spec.Graph != "" {
		v[modelHash] = graphtext.Hash(spec.Graph)
	}
	for _, name := range ignoredOptions() {
		delete(v, name)
	}
	return v
}

func hashText(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

// listPhases returns the phases that led to the final weights.
func listPhases(starts []*metrics.Start) (phases []phase) {
	for _, start := range starts {
		var spec job.Spec
		if json.Unmarshal(start.Job, &spec) != nil {
			continue
		}
		p := newPhase(spec, start)
		isContinuation := len(phases) > 0 && len(listChanges(phases[len(phases)-1], p)) == 0
		if isContinuation {
			if len(phases) == 1 && p.from < phases[0].from { // the start of a killed worker may be logged after its successor's
				phases[0].from = p.from
				phases[0].fromHash = p.fromHash
			}
			continue
		}
		if p.from == 0 { // training starts over
			phases = nil
		}
		phases = append(phases, p)
	}
	return phases
}

func newPhase(spec job.Spec, start *metrics.Start) phase {
	p := phase{stage: newStage(spec), from: start.Update}
	if start.Updates > 0 {
		p.fromEpoch = start.Update * spec.Epochs / start.Updates
	}
	if start.From != nil {
		p.fromHash = start.From.SHA256
	}
	if start.TrainSHA256 != "" {
		p.Options[dataHash] = hashText(start.TrainSHA256 + start.ValSHA256 + start.ExtraSHA256)
		p.Content[trainContent] = start.TrainSHA256
		p.Content[valContent] = start.ValSHA256
		p.Content[extraContent] = start.ExtraSHA256
	}
	return p
}

// listCompared returns the options whose change starts a new phase.
func (p phase) listCompared() Values {
	options := p.Options.Without(append(inputOptions(), machineOptions()...)...)
	options["seed"] = strconv.FormatUint(p.Spec.Seed, 10)
	return options
}

func listChanges(a, b phase) []string { return ListDifferences(a.listCompared(), b.listCompared()) }

// otherRun stands for a parent, whose name differs between seeds.
const otherRun = "another run"

// describeEarlierPhases returns text such as "epochs 10 until update 500" for each change of the options.
func describeEarlierPhases(phases []phase) (parts []string) {
	methodNames := []string{"adversarial", "training-method"}
	for i := 1; i < len(phases); i++ {
		earlier := phases[i-1].listCompared()
		changesMethod := earlier.keyOf(methodNames) != phases[i].Options.keyOf(methodNames)
		changed := slices.DeleteFunc(listChanges(phases[i-1], phases[i]), func(name string) bool {
			isOfMethod := strings.HasPrefix(name, "adv-") || strings.HasPrefix(name, hyperparameterPrefix)
			return isOfMethod && earlier[name] == "" && changesMethod // the earlier method's name implies it
		})
		changes := lists.Map(changed, func(name string) string { return name + " " + cmp.Or(earlier.Format(name), "none") })
		parts = append(parts, fmt.Sprintf("%s until update %d", strings.Join(changes, ", "), phases[i].from))
	}
	return parts
}

// hashInitialWeights returns the SHA-256 of the run's copy of --init, or "" if it has none.
func hashInitialWeights(s Source, spec job.Spec) string {
	name, err := filepath.Rel(s.Dir, run.LocateInputs(s.Dir, spec).Init)
	if err != nil || rundir.KindOf(name) != rundir.Input {
		return ""
	}

	file, err := run.OpenFile(s.Files, name)
	if err != nil {
		return ""
	}
	defer file.Close()

	sum := sha256.New()
	if _, err := io.Copy(sum, file); err != nil {
		return ""
	}
	return fmt.Sprintf("%x", sum.Sum(nil))
}
