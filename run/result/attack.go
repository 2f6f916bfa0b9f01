package result

import (
	"cmp"
	"math"
)

// AttackRow is the part of a row of AttackFile that reports show. Accuracies are in per cent; Clean1 and Clean5
// are those before the attack.
type AttackRow struct {
	Attack  string   `json:"attack"`
	Norm    string   `json:"norm"`
	Unit    string   `json:"unit,omitempty"` // of eps: pixel, normalised or area; files of earlier versions lack it
	Eps     float64  `json:"eps"`
	Steps   int      `json:"steps"`
	Images  int      `json:"images"`
	Clean1  float64  `json:"clean_top1"`
	Clean5  float64  `json:"clean_top5"`
	Top1    float64  `json:"top1"`
	Top5    *float64 `json:"top5,omitempty"`      // only without early stopping, which would overstate it
	Rounded *float64 `json:"top1_8bit,omitempty"` // after 8-bit quantisation; not in curves
	// targeted: of the images of other classes, those that reach the target; untargeted: of the
	// correct ones, those that are fooled
	Success float64 `json:"success"`
	Linf    float64 `json:"linf"` // largest over all perturbations
	L2      float64 `json:"l2"`   // mean over the perturbed images
	Seconds float64 `json:"seconds"`

	Checkpoint string `json:"checkpoint,omitempty"` // if there are several
	Label      string `json:"label,omitempty"`      // such as pgd-l2, if the command has several norms
}

// Name distinguishes the row, its files and its pictures from the others of its command.
func (r AttackRow) Name() string { return cmp.Or(r.Label, r.Attack) }

// ExceedsEps reports whether the attack may leave its threat model, so that no WorstCase includes it.
// It repeats attack.ExceedsEps, which this package cannot import; a test there compares the two.
func (r AttackRow) ExceedsEps() bool { return r.Attack == "nfgsm" }

// WorstCase is the accuracy of one network under several attacks with the same threat model.
// As in AutoAttack, an image counts only if it is classified correctly before and after each attack.
type WorstCase struct {
	Attacks       []string `json:"attacks"`
	Norm          string   `json:"norm"`
	Unit          string   `json:"unit"`
	Eps           float64  `json:"eps"`
	Images        int      `json:"images"`
	Top1          float64  `json:"top1"`                 // per cent
	StandardError float64  `json:"standard_error"`       // of Top1, binomial
	Checkpoint    string   `json:"checkpoint,omitempty"` // if there are several
	Resolution
}

// Union is the accuracy of one network under several threat models, as in Maini et al. (2020).
// An image counts only if it counts in each of them.
type Union struct {
	Threats       []WorstCase `json:"threats"`
	Images        int         `json:"images"`
	Clean1        float64     `json:"clean_top1"`           // per cent
	Top1          float64     `json:"top1"`                 // per cent
	StandardError float64     `json:"standard_error"`       // of Top1, binomial
	Checkpoint    string      `json:"checkpoint,omitempty"` // if there are several
}

// StandardError returns the binomial standard error of an accuracy, in percentage points.
func StandardError(top1 float64, images int) float64 {
	p := top1 / 100
	return 100 * math.Sqrt(p*(1-p)/float64(max(images, 1)))
}
