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

// Diagnostics collects an epoch's evidence that adversarial training or its robust accuracy is unreliable. It is not part
// of the state: after a fault or a resume, Training covers only the shards that the remaining workers have computed.
type Diagnostics struct {
	Clean    attack.Diagnostics // predictions on the clean validation and held-out images
	HeldOut  attack.Diagnostics // the attack on the held-out images
	Training attack.Diagnostics // gradients of the training attack
}

// Add accumulates o into d.
func (d *Diagnostics) Add(o Diagnostics) {
	d.Clean.Add(o.Clean)
	d.HeldOut.Add(o.HeldOut)
	d.Training.Add(o.Training)
}

// counters lists the scalar fields in their packed order.
func (d *Diagnostics) counters() []*int {
	h := &d.HeldOut
	t := &d.Training
	return []*int{&d.Clean.Images, &h.Images, &h.Correct, &h.CorrectAttacked, &h.NonFinite, &h.ZeroGradient, &h.Unperturbed, &t.Images, &t.NonFinite, &t.ZeroGradient}
}

// PackDiagnostics encodes d as integers that can be summed over workers. It returns nil unless the job
// measures robustness.
func PackDiagnostics(j *Job, d Diagnostics) []int32 {
	if !j.Spec.MeasuresRobustness() {
		return nil
	}
	out := []int32{0} // number of images whose outputs are probabilities
	if d.Clean.Probabilities {
		out[0] = int32(d.Clean.Images)
	}
	for _, n := range d.counters() {
		out = append(out, int32(*n))
	}
	for class := range j.Data.Train.Classes() {
		out = append(out, int32(d.Clean.Predicted[class]), int32(d.Clean.Labeled[class]))
	}
	return out
}

// UnpackDiagnostics decodes a sum of results of PackDiagnostics.
func UnpackDiagnostics(sum []int32) (d Diagnostics) {
	if len(sum) == 0 {
		return d
	}
	counters := d.counters()
	for i, n := range counters {
		*n = int(sum[1+i])
	}
	d.Clean.Probabilities = sum[0] > 0 && int(sum[0]) == d.Clean.Images
	d.Clean.Predicted = map[int]int{}
	d.Clean.Labeled = map[int]int{}
	for class, n := range slices.Collect(slices.Chunk(sum[1+len(counters):], 2)) {
		d.Clean.Predicted[class] = int(n[0])
		d.Clean.Labeled[class] = int(n[1])
	}
	return d
}

// EpochWarnings returns the warnings for the epoch that was just validated, in the form "subject: kind: details".
// Natural epochs have none.
func EpochWarnings(st *State, d Diagnostics) []string {
	spec := &st.Job.Spec
	if !spec.MeasuresRobustness() || st.Position.Epoch <= spec.AdvStart {
		return nil
	}
	names := st.History.listClassNames(st.Job)
	className := func(k int) string {
		if k < len(names) {
			return strconv.Quote(names[k])
		}
		return strconv.Itoa(k)
	}
	// Healthy runs have some zero gradients: on easy images, or in the first steps of a zero-initialized head.
	if 2*d.Training.ZeroGradient <= d.Training.Images {
		d.Training.ZeroGradient = 0
	}
	return slices.Concat(
		AttackSettingWarnings(st),
		withSubject("training attack", d.Training.Warnings(className)),
		withSubject(heldOutAttackName+" on held-out images", d.HeldOut.Warnings(className)),
		withSubject("validation", d.Clean.Warnings(className)),
	)
}

// AttackSettingWarnings returns the EpochWarnings that follow from the settings of the training attack alone.
func AttackSettingWarnings(st *State) []string {
	if !st.Job.isAdversarial() {
		return nil
	}
	return withSubject("training attack", st.currentAttack().Warnings())
}

// withSubject prefixes each warning with subject, in place.
func withSubject(subject string, warnings []string) []string {
	for i, w := range warnings {
		warnings[i] = fmt.Sprintf("%s: %s", subject, w)
	}
	return warnings
}

// AttackDiagnostics returns this worker's diagnostics of the training attack since the last validation.
// In adversarial training it synchronizes with the device.
func (sp *Stepper) AttackDiagnostics(ctx context.Context) (attack.Diagnostics, error) {
	a := sp.runner.adversary
	if a == nil {
		return attack.Diagnostics{}, nil
	}
	if err := sp.state.env.Device.Do(ctx, a.readCounts); err != nil {
		return attack.Diagnostics{}, fmt.Errorf("read the diagnostics of the training attack: %w", err)
	}
	return a.diagnostics, nil
}

// The adversary runs the training attack, and is nil in natural training. Its counts tensor holds
// the gradientCounts results of attack.CountGradients (zero and non-finite gradients), followed by
// the number of images.
const gradientCounts = 2

func (a *adversary) allocate(s *ops.Scope) {
	if a != nil {
		a.counts = s.Release(s.Zeros(ops.Float64, gradientCounts+1))
	}
}

func (a *adversary) free() {
	if a != nil {
		ops.Free(a.counts)
		a.counts = torch.Tensor{}
	}
}

// countGradients counts the zero and non-finite values in peaks [N 1 1 1], each image's largest
// absolute input gradient, without synchronizing.
func (a *adversary) countGradients(s *ops.Scope, peaks torch.Tensor, images int) {
	s.AddInPlace(s.Narrow(a.counts, 0, 0, gradientCounts), attack.CountGradients(s, peaks))
	s.Call("add_.Scalar", s.Narrow(a.counts, 0, gradientCounts, 1), float64(images))
}

// deviceCounts returns the tensor that countGradients adds to. It is undefined in natural training.
func (a *adversary) deviceCounts() torch.Tensor {
	if a == nil {
		return torch.Tensor{}
	}
	return a.counts
}

// readCounts moves the device's counts into a.diagnostics.
func (a *adversary) readCounts(s *ops.Scope) error {
	a.diagnostics.AddGradients(s, s.Narrow(a.counts, 0, 0, gradientCounts))
	a.diagnostics.Images += int(s.Item(s.Narrow(a.counts, 0, gradientCounts, 1)))
	s.Call("zero_", a.counts)
	return s.Err()
}

func (a *adversary) resetDiagnostics() {
	if a != nil {
		a.diagnostics = attack.Diagnostics{}
	}
}
