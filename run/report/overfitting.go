package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"mp/internal/quantity"
	"mp/run/metrics"
)

// describeFit compares training and validation accuracy at the last validation. Either result may be empty.
func (r *Run) describeFit() (figures, verdict string) {
	v := r.validations[len(r.validations)-1]
	i := slices.IndexFunc(r.epochs, func(e metrics.Epoch) bool { return e.Epoch == v.Epoch })
	if i < 0 {
		return "", ""
	}
	e := r.epochs[i]
	figures = fmt.Sprintf("in epoch %d, training top-1 is %s %% and validation top-1 is %s %%.", v.Epoch, formatPercent(e.Top1), formatPercent(v.Top1))

	// These measure training accuracy on other inputs, and may count an image several times.
	hasOtherInputs := r.isAdversarial() || r.option("training-method") != "" || r.option("extra-data") != ""
	if hasOtherInputs || cmp.Or(r.option("sampling"), "uniform") != "uniform" {
		return figures, ""
	}
	images := int(math.Round(e.ImagesPerSecond * e.Seconds)) // exact, also if Seconds is extrapolated
	return figures, stateIfHigher(newAccuracy(e.Top1, images), newAccuracy(v.Top1, v.Images), "training accuracy is higher: the model overfits")
}

// robustDrop is two validations with a robust accuracy: an epoch, and the most robust one before it.
type robustDrop struct{ from, to metrics.Validation }

func (d robustDrop) size() float64 { return d.from.Robust.Top1 - d.to.Robust.Top1 }

func heldOutAccuracy(v metrics.Validation) accuracy {
	return newAccuracy(v.Robust.Top1, v.Robust.Images)
}

// findCollapse returns the figures behind the run's warning of catastrophic overfitting. Early releases did not
// record its epoch, so theirs is the largest drop.
func (r *Run) findCollapse() (robustDrop, bool) {
	var drops []robustDrop
	var peak metrics.Validation
	for _, v := range r.validations {
		switch {
		case r.collapse == nil || v.Robust == nil:
		case peak.Robust == nil || v.Robust.Top1 > peak.Robust.Top1:
			peak = v
		case r.collapse.Epoch == 0 || r.collapse.Epoch == v.Epoch:
			drops = append(drops, robustDrop{from: peak, to: v})
		}
	}

	if len(drops) == 0 {
		return robustDrop{}, false
	}
	return slices.MaxFunc(drops, func(x, y robustDrop) int { return cmp.Compare(x.size(), y.size()) }), true
}

// describeCollapse tests a warning of catastrophic overfitting again, because training uses a normal approximation.
func (r *Run) describeCollapse() string {
	if r.collapse == nil {
		return ""
	}
	d, ok := r.findCollapse()
	if !ok {
		return fmt.Sprintf("training logged the warning %q, whose figures are not in the log.", r.collapse.Headline())
	}
	figures := fmt.Sprintf("robust top-1 on %s went from %s %% in epoch %d to %s %% in epoch %d.",
		quantity.Count(d.to.Robust.Images, "held-out image"), formatPercent(d.from.Robust.Top1), d.from.Epoch, formatPercent(d.to.Robust.Top1), d.to.Epoch)
	return figures + stateIfHigher(heldOutAccuracy(d.from), heldOutAccuracy(d.to), "it has fallen: "+r.collapse.Headline())
}
