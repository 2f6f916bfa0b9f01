package adversarial

import (
	"fmt"
	"math"
	"slices"

	"mp/app/eval"
	"mp/attack"
	"mp/attack/measure"
	"mp/run/job"
	"mp/run/result"
)

// Row is the result of one attack on one network. Accuracies are in per cent.
type Row struct {
	result.AttackRow
	Step    float64  `json:"step,omitempty"`       // in the unit of eps; 0 if the attack adapts its steps
	Queries float64  `json:"queries"`              // forward passes per image, mean
	L1      float64  `json:"l1"`                   // mean over the perturbed images
	Median  *float64 `json:"median_eps,omitempty"` // median minimal eps of the correctly classified images, if searched and within eps

	Classes    int             `json:"classes"`             // outputs of the network
	WorstClass ClassAccuracy   `json:"worst_class"`         // the class of lowest Top1
	PerClass   []ClassAccuracy `json:"per_class,omitempty"` // the classes that have images; not in curves

	Before   string         `json:"before,omitempty"`   // the prediction for a single image
	After    string         `json:"after,omitempty"`    // likewise
	FooledBy map[string]int `json:"broken,omitempty"`   // autoattack: images fooled by each of its attacks
	Warnings []string       `json:"warnings,omitempty"` // why the true accuracy may be lower
	Settings Settings       `json:"settings"`

	Diagnostics attack.Diagnostics `json:"diagnostics"` // the counts behind Warnings
}

// Units of eps.
const (
	unitPixel      = "pixel"      // values from 0 to 1
	unitNormalized = "normalised" // the network's input
	unitArea       = "area"       // the fraction of an image that a patch covers
)

// ownSetting is the value of a setting that the user's function determines.
const ownSetting = "own"

// Settings records the other inputs that a Row depends on.
type Settings struct {
	Goal          string  `json:"goal"` // untargeted, least-likely, random, or the class
	StepSize      float64 `json:"step_size"`
	Restarts      int     `json:"restarts"`
	Loss          string  `json:"loss"`
	Start         string  `json:"start"`
	EOT           int     `json:"eot"`              // passes whose gradients are averaged
	TargetClasses int     `json:"rivals,omitempty"` // most likely wrong classes that the attack tries
	EveryStep     bool    `json:"every_step"`       // early stopping is disabled
	Course        string  `json:"course,omitempty"` // how the course's attack chooses its label
	Seed          uint64  `json:"seed"`
	Precision     string  `json:"precision"` // of the predictions
	Batch         int     `json:"batch_size"`
	Network       string  `json:"checkpoint_sha256,omitempty"` // of the evaluated weights: with the EMA, and without counters
	Surrogate     string  `json:"surrogate_sha256,omitempty"`
	Universal     string  `json:"shared_sha256,omitempty"` // of a perturbation from a file
	Version       string  `json:"version"`

	// SearchPrecision is tf32 if any batch was searched in it although Precision is fp32; see measure.Auto.
	SearchPrecision string `json:"search_precision,omitempty"`

	eval.Measurement
	result.Resolution
	FunctionSettings

	SurrogateInfo *eval.NetworkInfo  `json:"surrogate,omitempty"`
	Smoothing     *measure.Smoothing `json:"smoothing,omitempty"`
}

func (ev *evaluation) surrogateSHA256() string {
	if ev.Surrogate == "" {
		return ""
	}
	return ev.session.Networks[1].SHA256
}

// rowSettings returns the Settings of a plan: an attack with its options.
func (ev *evaluation) rowSettings(p plan) Settings {
	o := p.options
	session := ev.session
	s := Settings{
		Goal: o.Goal.String(), StepSize: o.StepSize, Restarts: max(o.Restarts, 1),
		Loss: o.Loss.String(), Start: o.Start.String(), EOT: max(o.EOT, 1), TargetClasses: o.Classes,
		EveryStep: !o.EarlyStop, Seed: ev.AttackSeed, Precision: measure.PredictionPrecision(ev.Precision), Batch: ev.Batch,
		Network: session.Networks[0].SHA256, Surrogate: ev.surrogateSHA256(), Version: session.Version, Measurement: session.Measurement(),
		Smoothing: ev.smoothing(), Resolution: session.Resolution(),
	}

	if p.function != nil {
		s.FunctionSettings = ev.functionSettings(p.function)
		s.Loss = ownSetting
	}
	if p.name == attack.Custom {
		s.Start = ownSetting
		s.StepSize = 0
	}
	if ev.Targets != nil {
		s.Goal = fmt.Sprintf("%s %.12s", PerImage, result.Identify(ev.Targets))
	} else if o.Goal == attack.Targeted {
		s.Goal = session.ClassName(ev.target)
	}
	if ev.Surrogate != "" {
		s.SurrogateInfo = new(session.Networks[1].Info())
	}
	if p.fromFile {
		s.Universal = universalSHA256(*p.universal)
	}
	if p.name == course {
		s.Course = fmt.Sprintf("target %s, fixed %t, ascend %t", ev.courseTarget(), ev.FixedTarget, ev.Ascend)
	}
	return s
}

// recordTF32 corrects the requested precision by whether any batch has used TF32.
func (s *Settings) recordTF32(wasUsed bool) {
	isRequested := s.Precision == job.TF32
	switch {
	case isRequested && !wasUsed:
		s.Precision = job.FP32
	case wasUsed && !isRequested:
		s.SearchPrecision = job.TF32
	}
}

// buildRow returns the complete Row for a plan's outcome, which holds its per-image results.
func (ev *evaluation) buildRow(p plan, o *outcome) Row {
	row := o.summary(p)
	row.Settings = ev.rowSettings(p)
	row.Settings.recordTF32(o.SearchedInTF32 || p.isTrainedInTF32)
	row.Step = p.options.FixedStep(p.name)
	ev.addDiagnostics(&row, p, o.Diagnostics)
	counted := row.withOutcomes(o)
	counted.CountAccuracies()
	row.AttackRow = counted.AttackRow

	row.Classes = ev.session.Outputs()
	row.PerClass = o.classAccuracies(row, ev.session.ClassNames())
	row.WorstClass = row.PerClass[row.RankClasses()[0]]
	if p.isCurvePoint {
		row.PerClass = nil
	}

	if len(ev.Checkpoints) > 1 {
		row.Checkpoint = ev.session.Networks[0].Path
	}
	row.Label = ev.nameRow(row.AttackRow)
	if p.name == attack.Custom {
		row.warnIfFarWithinEps(p.options.Norm, o)
	}
	if row.Images == 1 {
		row.Before = ev.session.ClassName(o.Clean[0][0])
		row.After = ev.session.ClassName(o.Attacked[0][0])
	}
	return row
}

// describe returns the fields of a plan's row that do not depend on its outcome.
func (p plan) describe() result.AttackRow {
	row := result.AttackRow{Attack: p.label(), Norm: p.options.Norm.String(), Unit: unitPixel, Eps: p.options.Eps, Steps: p.options.Steps}
	switch {
	case attack.HasNormalizedEps(p.name):
		row.Unit = unitNormalized
	case p.name == attack.Patch:
		row.Norm = "l0"
		row.Unit = unitArea
	}
	return row
}

// nameRow returns a row's Label, which is empty unless there are several norms.
func (c *Config) nameRow(row result.AttackRow) string {
	if !c.HasSeveralNorms() {
		return ""
	}
	return row.Attack + "-" + row.Norm
}

// summary returns a row with the outcome's metrics.
func (o *outcome) summary(p plan) Row {
	n := len(o.labels)
	row := Row{AttackRow: p.describe(), Queries: float64(o.Queries) / float64(n), Median: medianEps(o.MinimalEps)}
	row.Images = n
	row.Seconds = o.Seconds

	count := func(matches func(i, label int) bool) (images int) {
		for i, label := range o.labels {
			if matches(i, int(label)) {
				images++
			}
		}
		return images
	}
	percent := func(total int, matches func(i, label int) bool) float64 {
		return 100 * float64(count(matches)) / float64(max(total, 1))
	}

	correct := func(i, label int) bool { return o.Clean[i][0] == label }
	row.Clean1 = percent(n, correct)
	row.Clean5 = percent(n, func(i, label int) bool { return slices.Contains(o.Clean[i], label) })
	if !p.options.EarlyStop {
		row.Top5 = new(percent(n, func(i, label int) bool { return slices.Contains(o.Attacked[i], label) }))
	}
	if len(o.Quantized) > 0 {
		row.Rounded = new(percent(n, func(i, label int) bool { return o.Quantized[i] == label }))
	}
	if len(o.Targets) > 0 {
		other := func(i, label int) bool { return int(o.Targets[i]) != label }
		row.Success = percent(count(other), func(i, label int) bool { return other(i, label) && o.Attacked[i][0] == int(o.Targets[i]) })
	} else {
		row.Success = percent(count(correct), func(i, label int) bool { return correct(i, label) && o.Attacked[i][0] != label })
	}

	for i := range n {
		row.Linf = max(row.Linf, o.Linf[i])
		row.L2 += o.L2[i]
		row.L1 += o.L1[i]
	}
	perturbed := float64(max(count(func(i, _ int) bool { return o.L2[i] > 0 }), 1))
	row.L2 /= perturbed
	row.L1 /= perturbed
	return row
}

// medianEps returns the median minimal eps of the images that need a perturbation. It returns nil
// if there are none, or if at least half of them were not fooled.
func medianEps(minimal []float64) *float64 {
	var all []float64
	for _, v := range minimal {
		if v == measure.NotFooled {
			v = math.Inf(1)
		}
		if v != 0 {
			all = append(all, v)
		}
	}

	slices.Sort(all)
	if len(all) == 0 || math.IsInf(all[len(all)/2], 0) {
		return nil
	}
	return new((all[(len(all)-1)/2] + all[len(all)/2]) / 2)
}

// NormText returns the norm and unit of the row's eps.
func (r Row) NormText() string {
	switch r.Unit {
	case unitNormalized:
		return r.Norm + ", normalized"
	case unitArea:
		return r.Norm + ", area fraction"
	}
	return r.Norm
}

// MedianText formats Median with two significant digits, the precision of the search.
func (r Row) MedianText() string {
	if r.Norm == attack.Linf.String() && r.Unit == unitPixel {
		return fmt.Sprintf("%.2g/255", 255**r.Median)
	}
	return fmt.Sprintf("%.2g", *r.Median)
}

// PercentText formats an accuracy that may not have been measured.
func PercentText(v *float64) string {
	if v == nil {
		return "-"
	}
	return fmt.Sprintf("%.1f", *v)
}
