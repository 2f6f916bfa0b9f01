package report

import (
	"cmp"
	"path/filepath"
	"slices"

	"mp/internal/quantity"
	"mp/internal/shell"
	"mp/run/checkpoint"
	"mp/run/result"
	"mp/run/stored"
)

// readResults loads the run's current results. Problems become warnings.
func (r *Run) readResults() {
	for _, problem := range r.source.Results.Problems {
		r.warnf("A result is not shown: %v.", problem)
	}
	r.warnAboutReplacedResults()

	var err error
	if r.evaluation, err = r.source.Results.Analysis(); err != nil {
		r.warnf("%v.", err)
	}
	if r.saliency, err = r.source.Results.Saliency(); err != nil {
		r.warnf("%v.", err)
	}

	tabulated, _ := r.source.Results.ListWorstCases(stored.Filter{}) // the rows have the warnings
	for _, record := range r.source.Results.Current() {
		if err := r.addAttacks(record, tabulated); err != nil {
			r.warnf("A result is not shown: %v.", err)
		}
		if record.Evaluation != nil {
			r.evaluateResults = append(r.evaluateResults, measured{Measured: *record.Evaluation, Weights: record.Weights, Dataset: r.nameOtherDataset(record)})
		}
		if len(record.Explanations) > 0 {
			r.explanations = append(r.explanations, record)
		}
		if record.Convolution != nil {
			r.convolutions = append(r.convolutions, *record.Convolution)
		}
	}
	r.nameConditions()
	nameVariants(r.attacks)
	r.addTabulatedWorstCases(tabulated)
	r.warnAboutChangedImages()
}

// warnAboutChangedImages compares attacks on a complete split with the report's own evaluation of it. The store does
// not read the dataset, so it misses an edit until a command is repeated.
func (r *Run) warnAboutChangedImages() {
	e := r.evaluation
	for _, a := range r.attacks {
		isComplete := a.dataset == "" && a.Settings.Int("split_images") == a.Images
		isSameSplit := e != nil && a.Settings.Get("split") == e.Split && a.Images == e.Images
		if isComplete && isSameSplit && a.Settings.Get("images_sha256") != e.Data {
			r.warnf("The attack %s used other images or labels than this report's evaluation: if the dataset has changed, repeat it.", a.Algorithm())
		}
	}
}

// warnAboutReplacedResults counts the results that are no longer current, unless they were measured again.
func (r *Run) warnAboutReplacedResults() {
	isRenewed := map[string]bool{}
	count := 0
	for _, record := range slices.Backward(r.source.Results.Records) {
		question := cmp.Or(record.Question, record.ID)
		isReplaced := record.State == result.Outdated || record.State == result.Superseded
		if isReplaced && !isRenewed[question] {
			count++
		}
		isRenewed[question] = true
	}

	if count > 0 {
		r.warnf("Left out %s, because the weights, the images or the grid have changed since: see `%s`.",
			quantity.Count(count, "stored result"), shell.Command("mp runs results {}", r.Directory))
	}
}

// addAttacks adds a record's attacks, which replace their earlier repetitions.
func (r *Run) addAttacks(record result.Record, tabulated []stored.WorstCase) error {
	attacks, err := record.ListAttacks()
	if err != nil {
		return err
	}

	var rows []shownAttack
	sheets := record.Sheets()
	for _, a := range attacks {
		row := r.showAttack(a, record)
		mayBeOfOtherNetwork := row.Checkpoint != "" && record.Checkpoint == ""
		if combinable, err := stored.NewAttack(a, &record); err == nil && !mayBeOfOtherNetwork {
			row.key = combinable.RepetitionKey()
		}
		if i := slices.IndexFunc(sheets, func(p result.Picture) bool { return p.Name == row.Name() }); i >= 0 {
			row.sheet = sheets[i]
			sheets = slices.Delete(sheets, i, i+1)
		}
		rows = append(rows, row)
	}

	for _, row := range rows {
		if i := r.findAttack(row.key); i >= 0 {
			r.attacks[i] = row
		} else {
			r.attacks = append(r.attacks, row)
		}
	}
	r.addStatedWorstCases(record.WorstCases, rows, tabulated)
	return r.addCurve(record)
}

// nameOtherDataset returns the dataset of a record, or "" for the one on which the run trained.
func (r *Run) nameOtherDataset(record result.Record) string {
	if record.Images.Dataset == filepath.Base(r.option("data")) {
		return ""
	}
	return record.Images.Dataset
}

// findAttack returns an index in r.attacks, or -1.
func (r *Run) findAttack(key string) int {
	return slices.IndexFunc(r.attacks, func(a shownAttack) bool { return key != "" && a.key == key })
}

func (r *Run) addCurve(record result.Record) error {
	points, err := record.ListCurve()
	for _, point := range points {
		r.curvePoints = append(r.curvePoints, r.showAttack(point, record))
	}
	return err
}

// measured is a result of `mp evaluate`.
type measured struct {
	result.Measured
	Weights string `json:"weights,omitempty"`
	Dataset string `json:"dataset,omitempty"` // empty for the run's own
}

// describeImages returns text such as "40 test images, with the last weights".
func (m measured) describeImages() string {
	if m.Split == "" {
		return quantity.Count(m.Images, "image") + m.describeSource()
	}
	return describeImages(result.Source{Images: m.Images, Split: m.Split}) + m.describeSource()
}

func (m measured) describeConditions() string {
	if m.Conditions == "" {
		return m.describeImages()
	}
	return m.Conditions + m.describeSource()
}

// describeSource returns a suffix for any other than the run's own dataset and best weights.
func (m measured) describeSource() (suffix string) {
	if m.Dataset != "" {
		suffix += ", from " + m.Dataset
	}
	if m.Weights == checkpoint.WeightsLast {
		suffix += ", with the last weights"
	}
	return suffix
}
