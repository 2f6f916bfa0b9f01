package adversarial

import (
	"cmp"
	"encoding/json"
	"strings"

	"mp/app/eval"
	"mp/attack"
	"mp/run/job"
	"mp/run/result"
)

// threatModel is the norm and eps of adversarial training.
type threatModel struct {
	norm attack.Norm
	eps  float64
}

func (t threatModel) String() string { return t.norm.String() + ", eps " + result.FormatEps(t.eps) }

// trainingThreatModels returns the threat models that the networks were trained against.
func trainingThreatModels(networks []eval.Network) (all []threatModel) {
	for _, n := range networks {
		var spec struct {
			Norm string `json:"adv-norm"`
			Eps  string `json:"adv-eps"`
		}
		_ = json.Unmarshal(n.Meta.Job, &spec) // other programs' files have no job
		norm, badNorm := attack.ParseNorm(cmp.Or(spec.Norm, attack.Linf.String()))
		if eps, badEps := job.ParseDistance(spec.Eps); badNorm == nil && badEps == nil {
			all = append(all, threatModel{norm, eps})
		}
	}
	return all
}

// applyThreatModel sets the norm of a, the defaults of the named attack, and its eps unless Config.Eps has one.
// Both follow the training where the attack allows it.
func (c *planner) applyThreatModel(name string, a *attack.Options) error {
	trained, err := c.findTrainingThreat(name)
	if err != nil {
		return err
	}

	defaults := *a
	isTrainedL2 := trained != nil && trained.norm == attack.L2 // 128/255 is a usual l2 radius
	isPerPixel := strings.Contains(c.Eps, "/") && !isTrainedL2
	switch {
	case c.Norm != "":
		if a.Norm, err = attack.ParseNorm(c.Norm); err != nil {
			return err
		}
	case a.Norm == attack.L2 && isPerPixel: // cw and deepfool
		if !attack.SupportsNorm(name, attack.Linf) {
			return eval.Invalid("%s is an L2 attack, for which eps %s is negligible: remove it to use the default (%g), or confirm it with --norm l2",
				name, c.Eps, a.Eps)
		}
		a.Norm = attack.Linf
		c.addNote("%s runs in linf, since %s is a per-pixel budget; use --norm l2 for an L2 budget", name, c.Eps)
	case isTrainedL2 && attack.SupportsNorm(name, attack.L2):
		a.Norm = attack.L2
		if c.Eps != "" {
			c.addNote("--eps is in l2, the norm of training; override it with --norm")
		}
	}

	switch {
	case c.Eps != "":
	case trained != nil && trained.norm == a.Norm:
		*a = a.WithEps(name, trained.eps)
		c.addNote("using the norm and eps of training (%s); override them with --norm and --eps", trained)
	case a.Norm != defaults.Norm:
		return eval.Invalid("%s: the default eps %s is for %s: set --eps with --norm %s; typical values are 0.5 for l2 and 12 for l1",
			name, result.FormatEps(a.Eps), defaults.Norm, a.Norm)
	}
	return nil
}

// findTrainingThreat returns the threat model that the networks were trained against. It returns nil if there is none,
// or if the named attack does not need it.
func (c *planner) findTrainingThreat(name string) (*threatModel, error) {
	bothExplicit := c.Norm != "" && c.Eps != ""
	if len(c.trainingThreats) == 0 || attack.HasNormalizedEps(name) || bothExplicit {
		return nil, nil
	}

	t := c.trainingThreats[0]
	for _, other := range c.trainingThreats {
		epsConflicts := other.eps != t.eps && c.Eps == ""
		if other.norm != t.norm || epsConflicts {
			return nil, eval.Invalid("the models were trained against different attacks (%s; %s): choose one with --norm and --eps",
				t, other)
		}
	}
	return &t, nil
}
