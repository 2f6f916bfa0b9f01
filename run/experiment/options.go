package experiment

import (
	"cmp"
	"compress/zlib"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"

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
	earlierOptions       = "resumed-from" // how a resumed run was trained before it got its final options
	hyperparameterPrefix = "method."
)

// ignoredOptions returns the options that do not define an experiment, or that others stand for.
func ignoredOptions() []string {
	return strings.Fields(`name device threads coarse-sum shard-changes resume given series replay
		print-freq checkpoint-every checkpoint-interval keep-checkpoints pictures histograms
		graph hyperparameters method-graph method-source revised-reading reading-revisions`)
}

// machineOptions returns the options that mp chooses for the available workers, which may change between seeds.
func machineOptions() []string { return []string{"shards", "reshard-after"} }

// inputOptions returns the options that are read from the job file, because workers log their own paths, and
// no initial weights after a resume.
func inputOptions() []string {
	return strings.Fields("data val-data labels extra-data teacher init init-partial pretrained class-aliases class-indices")
}

// namesByHash returns, for each hash of an input's content, the options that only name that input.
func namesByHash() map[string][]string {
	return map[string][]string{
		dataHash: {"data", "val-data", "labels", "extra-data"}, initHash: {"init"}, modelHash: {"model"},
		"teacher-sha256": {"teacher"}, "method-sha256": {"training-method"},
	}
}

// phase is a part of training with the same options.
type phase struct {
	from    int // update
	spec    job.Spec
	options values
}

// setOptions prefers the options that workers logged to spec, the job file, which a user may have edited.
func (r *Run) setOptions(s Source, spec job.Spec, starts []*metrics.Start) {
	r.options = listOptions(spec)
	trained := spec
	if phases := listPhases(starts); len(phases) > 0 {
		last := phases[len(phases)-1]
		logged := maps.Clone(last.options)
		for _, name := range inputOptions() {
			logged[name] = r.options[name]
		}
		spec.Init = cmp.Or(spec.Init, phases[0].spec.Init)
		logged["init"], logged[earlierOptions] = spec.Init, describeEarlierPhases(phases)
		r.options, trained = logged, last.spec
	}
	if spec.Pretrained != "" { // it includes the commit
		delete(r.options, "init")
	} else if spec.Init != "" {
		r.options[initHash] = cmp.Or(s.Inputs[spec.Init], hashInitialWeights(s, spec))
	}
	trained.MethodGraph = "" // large, and no longer needed
	r.spec = trained
	delete(r.options, "seed")
	if strings.HasPrefix(r.options[earlierOptions], otherRun) {
		r.notes = append(r.notes, "it continues another run, whose options are not compared")
	}
	if r.IsDone() && r.options[dataHash] == "" {
		r.notes = append(r.notes, "the log has no hash of the dataset, so its path is compared")
	}
}

func listOptions(spec job.Spec) values {
	v := values{}
	for _, o := range job.Options() {
		isUnusedIfZero := o.Optional || strings.HasPrefix(o.Name, "adv-") && !spec.IsAdversarial()
		if !isUnusedIfZero || !o.IsZero(spec) {
			v[o.Name] = o.Value(spec)
		}
	}
	if spec.Graph != "" {
		v[modelHash] = hashText(spec.Graph)
	}
	if spec.TrainingMethod != "" {
		method := readMethodHeader(spec)
		v["training-method"] = method.Name
		for name, value := range method.Hyperparameters {
			v[hyperparameterPrefix+name] = shortenFraction(value)
		}
	}
	return v.without(ignoredOptions()...)
}

func hashText(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

// methodHeader is the part of an exported training method that a table shows.
type methodHeader struct {
	Name            string            `json:"name"`
	Hyperparameters map[string]string `json:"hyperparameters"`
}

// readMethodHeader decodes the job's method, because the options lack default values, and all values of a function
// that was passed through the Python API.
func readMethodHeader(spec job.Spec) methodHeader {
	const maxMethodBytes = 64 << 20
	header := methodHeader{Name: spec.TrainingMethod}
	header.Hyperparameters, _ = job.ParseHyperparameters(spec.Hyperparameters) // validated before training
	if text, err := zlib.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(spec.MethodGraph))); err == nil {
		_ = json.NewDecoder(io.LimitReader(text, maxMethodBytes)).Decode(&header) // the method's hash still separates runs
	}
	return header
}

// isDefault reports whether the user left an option to follow from the others.
func (r *Run) isDefault(name string) bool {
	if parameter, ok := strings.CutPrefix(name, hyperparameterPrefix); ok {
		given, _ := job.ParseHyperparameters(r.spec.Hyperparameters) // validated before training
		_, function := r.spec.MethodFile()
		isExported := function == "" // which does not record what was given
		return r.options[name] == "" || given[parameter] == "" && !isExported
	}
	i := findOption(name)
	if i < 0 || name == "data" {
		return false
	}
	return job.Options()[i].Hidden || r.spec.IsDerived(job.Options()[i])
}

// findOption returns an index in job.Options, or -1.
func findOption(name string) int {
	return slices.IndexFunc(job.Options(), func(o job.Option) bool { return o.Name == name })
}

// listPhases returns the phases that led to the final weights.
func listPhases(starts []*metrics.Start) (phases []phase) {
	for _, start := range starts {
		p := phase{from: start.Update}
		if json.Unmarshal(start.Job, &p.spec) != nil {
			continue
		}
		p.options = listOptions(p.spec)
		if start.TrainSHA256 != "" {
			p.options[dataHash] = hashText(start.TrainSHA256 + start.ValSHA256 + start.ExtraSHA256)
		}
		isContinuation := len(phases) > 0 && len(listChanges(phases[len(phases)-1], p)) == 0
		if isContinuation {
			if len(phases) == 1 { // the start of a killed worker may be logged after its successor's
				phases[0].from = min(phases[0].from, p.from)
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

func listChanges(a, b phase) []string {
	ignored := append(inputOptions(), machineOptions()...)
	return listDifferences(a.options.without(ignored...), b.options.without(ignored...))
}

// otherRun stands for the phases that were logged in another directory.
const otherRun = "another run"

// describeEarlierPhases returns text such as "epochs 10 until update 500", or "" if the options never changed.
func describeEarlierPhases(phases []phase) string {
	var parts []string
	if first := phases[0]; first.from > 0 && first.spec.Resume != "" {
		parts = append(parts, fmt.Sprintf("%s until update %d", otherRun, first.from))
	}
	for i, next := range phases[1:] {
		changes := collect(listChanges(phases[i], next), func(name string) string { return name + " " + cmp.Or(phases[i].options.format(name), "none") })
		parts = append(parts, fmt.Sprintf("%s until update %d", strings.Join(changes, ", "), next.from))
	}
	return strings.Join(parts, "; ")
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
