package train

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/ops"
)

// Diagnostics is the evidence of an epoch that adversarial training or its robust accuracy cannot be trusted. It is reported and is no part of
// the state: after a fault or a resume, Training covers the shards that the remaining workers have computed since.
type Diagnostics struct {
	Clean    attack.Diagnostics // predictions on the clean validation and held-out images
	HeldOut  attack.Diagnostics // of the attack on the held-out images
	Training attack.Diagnostics // of the gradients of the attack that the network trains against
}

// Add adds the diagnostics of other images.
func (d *Diagnostics) Add(o Diagnostics) {
	d.Clean.Add(o.Clean)
	d.HeldOut.Add(o.HeldOut)
	d.Training.Add(o.Training)
}

func (d *Diagnostics) counters() []*int {
	h, t := &d.HeldOut, &d.Training
	return []*int{&d.Clean.Images, &h.Images, &h.Correct, &h.CorrectAttacked, &h.NonFinite, &h.ZeroGradient, &h.Unmoved, &t.Images, &t.NonFinite, &t.ZeroGradient}
}

// PackDiagnostics returns d and this replica's diagnostics of the training attack as integers that add up over workers; none in natural training.
func (r *Replica) PackDiagnostics(ctx context.Context, d Diagnostics) ([]int32, error) {
	if r.Adversary == nil {
		return nil, nil
	}
	if err := r.Device.Do(ctx, r.Adversary.collect); err != nil {
		return nil, fmt.Errorf("read the diagnostics of the training attack: %w", err)
	}
	d.Training = r.Adversary.gradients
	out := []int32{0} // images whose outputs are probabilities
	if d.Clean.Probabilities {
		out[0] = int32(d.Clean.Images)
	}
	for _, n := range d.counters() {
		out = append(out, int32(*n))
	}
	for class := range r.Train.Classes() {
		out = append(out, int32(d.Clean.Predicted[class]), int32(d.Clean.Labelled[class]))
	}
	return out, nil
}

// UnpackDiagnostics reads a sum of the results of PackDiagnostics.
func UnpackDiagnostics(sum []int32) (d Diagnostics) {
	if len(sum) == 0 {
		return d
	}
	counters := d.counters()
	for i, n := range counters {
		*n = int(sum[1+i])
	}
	d.Clean.Probabilities = sum[0] > 0 && int(sum[0]) == d.Clean.Images
	d.Clean.Predicted, d.Clean.Labelled = map[int]int{}, map[int]int{}
	for class, n := range slices.Collect(slices.Chunk(sum[1+len(counters):], 2)) {
		d.Clean.Predicted[class], d.Clean.Labelled[class] = int(n[0]), int(n[1])
	}
	return d
}

// Warnings are those of the epoch that was just validated, each in the form "subject: kind: details". Natural epochs have none.
func (r *Replica) Warnings(d Diagnostics) []string {
	if r.Adversary == nil || r.At.Validated <= r.Spec.AdvStart {
		return nil
	}
	names := r.Train.Classes()
	class := func(k int) string {
		if k < len(names) {
			return strconv.Quote(names[k])
		}
		return strconv.Itoa(k)
	}
	if 2*d.Training.ZeroGradient <= d.Training.Images { // healthy runs have some: in the first steps of a head of zeros, or on easy images
		d.Training.ZeroGradient = 0
	}
	out := slices.Concat(r.SettingWarnings(), about("training attack", d.Training.Warnings(class)),
		about(watchName+" on held-out images", d.HeldOut.Warnings(class)), about("validation", d.Clean.Warnings(class)))
	if r.Best.Epoch == r.At.Validated && float64(r.Best.Epoch-r.Spec.AdvStart) < r.Spec.AdvWarmup {
		out = append(out, "best checkpoint: eps warm-up: it was trained with less than the final eps; this job is from an earlier version and keeps that version's choice")
	}
	return out
}

// SettingWarnings are the Warnings that follow from the job alone.
func (r *Replica) SettingWarnings() []string {
	if r.Adversary == nil {
		return nil
	}
	return about("training attack", r.Adversary.way().Warnings())
}

func about(subject string, warnings []string) []string {
	for i, w := range warnings {
		warnings[i] = fmt.Sprintf("%s: %s", subject, w)
	}
	return warnings
}

// observe counts the gradient peaks [N 1 1 1] of a shard's attack, as attack.Result has them. The counts stay on the device until the validation.
func (a *adversary) observe(s *ops.Scope, peaks torch.Tensor, images int) {
	s.AddInPlace(s.Narrow(a.counts, 0, 0, 2), attack.CountGradients(s, peaks))
	s.Call("add_.Scalar", s.Narrow(a.counts, 0, 2, 1), float64(images))
}

// counters returns the tensor that observe adds to; undefined in natural training.
func (a *adversary) counters() torch.Tensor {
	if a == nil {
		return torch.Tensor{}
	}
	return a.counts
}

// collect moves the counts of observe to a.gradients.
func (a *adversary) collect(s *ops.Scope) error {
	a.gradients.AddGradients(s, s.Narrow(a.counts, 0, 0, 2))
	a.gradients.Images += int(s.Item(s.Narrow(a.counts, 0, 2, 1)))
	s.Call("zero_", a.counts)
	return s.Err()
}
