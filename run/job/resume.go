package job

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// This file updates a job when its run is resumed with different options.

// isDerivable reports whether an option's default may depend on other options.
func (o Option) isDerivable() bool {
	return !o.Hidden && slices.Contains([]string{groupLength, groupUpdate, groupImages, groupAdversarial, groupValidation}, o.Group)
}

// MarkExplicit records that the user set an option, so that Reconfigure keeps its value even if that equals the default.
func (s *Spec) MarkExplicit(o Option) {
	if o.isDerivable() && !s.IsExplicit(o.Name) {
		names := append(strings.Fields(s.ExplicitOptions), o.Name)
		slices.Sort(names)
		s.ExplicitOptions = strings.Join(names, " ")
	}
}

// IsExplicit reports whether the user set an option. Jobs of early versions do not record this.
func (s Spec) IsExplicit(name string) bool {
	return slices.Contains(strings.Fields(s.ExplicitOptions), name)
}

// IsDerived reports whether an option is not explicit and has the default that follows from the other
// options.
func (s Spec) IsDerived(o Option) bool {
	if !o.isDerivable() || s.IsExplicit(o.Name) {
		return false
	}
	without := s
	o.copy(&without, Spec{})
	d, err := Default(without)
	return err == nil && o.Value(d.WithSizesOf(s)) == o.Value(s)
}

// Reconfigure returns next with its derived options recomputed as for a new run. next is s with the options that
// the user changed on resume, and done is the number of completed epochs. Explicit values are kept, unless they no
// longer apply to the optimizer, schedule or attack. If next turns on adversarial training, the attacks start
// after the completed epochs by default, and it is an error if no epoch is left.
func (s Spec) Reconfigure(next Spec, done int) (Spec, error) {
	changed := func(o Option) bool { return o.Value(s) != o.Value(next) }
	before := s // before and after are the inputs of Default
	after := next
	after.Init = s.Init
	var derived []Option
	for _, o := range Options() {
		if s.IsDerived(o) && !changed(o) && !next.IsExplicit(o.Name) {
			derived = append(derived, o)
			o.copy(&before, Spec{})
			o.copy(&after, Spec{})
		}
	}

	oldDefaults, err := Default(before)
	if err != nil {
		return s, err
	}
	newDefaults, err := Default(after)
	if err != nil {
		return s, err
	}
	antialiasesByDefault := newDefaults.Antialias
	oldDefaults = oldDefaults.WithSizesOf(s)
	newDefaults = newDefaults.WithSizesOf(s)

	out := next
	extended := s.IsAdversarial() && newDefaults.IsAdversarial() && newDefaults.Epochs > s.Epochs
	for _, o := range derived {
		// KeptWhenExtended marks the start and warmup of the attacks, which more epochs must not postpone.
		keep := extended && o.Has(KeptWhenExtended)
		if !keep && o.Value(oldDefaults) != o.Value(newDefaults) {
			o.copy(&out, newDefaults)
		}
	}

	for _, o := range Options() {
		if !changed(o) && o.appliesTo(s) && !o.appliesTo(out) {
			o.copy(&out, newDefaults)
			out.unmarkExplicit(o)
		}
	}
	if out.hasMethod() && out.MeasuresRobustness() && out.AdvEps == "" { // the run had no held-out images
		out.AdvEps = newDefaults.AdvEps
	}

	if done == out.Epochs && !s.ValidatesAfter(done) {
		return s, fmt.Errorf("%w: --validate-every %d skipped the validation of epoch %d, so the run cannot end there: use --epochs %d or more",
			ErrConfig, s.ValidateEvery, done, done+1)
	}
	if out.EarlyStop != s.EarlyStop || out.Recipe != s.Recipe {
		out.StopOnPlateau = newDefaults.StopOnPlateau
	}

	if out.IsAdversarial() && !s.IsAdversarial() && done > 0 {
		if done >= out.Epochs {
			return s, fmt.Errorf("%w: the run has completed %d epochs, so --epochs %d leaves none for adversarial training: increase --epochs",
				ErrConfig, done, out.Epochs)
		}
		if out.Adversarial != AdversarialFree && !out.IsExplicit("adv-start") { // the eps warmup starts now
			out.AdvStart = max(out.AdvStart, done)
			if !out.IsExplicit("adv-warmup") {
				out.AdvWarmup = min(out.AdvWarmup, float64(out.Epochs-out.AdvStart)/4)
			}
		}
	}

	out.updateStore(s)
	out.updateDerivedSizes(s, next.ImageSize != s.ImageSize)
	if antialiasesByDefault && out.ValSize != s.ValSize && s.shrinksNothing() && !out.IsExplicit("antialias") {
		out.Antialias = true // ForData turns it off again if validation still shrinks nothing
	}
	return out, nil
}

// shrinksNothing reports whether s downscales no image, in which case ForData turns Antialias off.
func (s Spec) shrinksNothing() bool {
	s.Antialias = true
	return !s.Antialiases(s.estimateStoredSize())
}

// updateDerivedSizes updates val-size after a change of image-size, and scale after a change of val-size, unless
// they are explicit. resized reports whether the user changed image-size.
func (s *Spec) updateDerivedSizes(before Spec, resized bool) {
	old, _ := ParseSizes(before.ImageSize)
	sizes, _ := ParseSizes(s.ImageSize) // nil for auto
	scaleFollows := s.Input().Resize != 0 && !s.IsExplicit("scale") && s.Scale == before.Scale
	valSizeFollows := !s.IsExplicit("val-size") && s.ValSize == before.ValSize
	if resized && sizes.Max() != old.Max() && valSizeFollows {
		s.ValSize = Auto
		if scaleFollows && s.Recipe != RecipeCourse && sizes != nil { // with a resize, validate at the largest training size
			s.ValSize = strconv.Itoa(sizes.Max())
		}
	}

	if !scaleFollows || s.ValSize == before.ValSize {
		return
	}
	switch in := before.Input(); {
	case s.Recipe == RecipeCourse:
		s.Scale = Auto
	case s.ValSize != Auto:
		in.Size = cmp.Or(in.Size, courseInput().Size)
		s.Scale = strconv.Itoa(in.WithSize(s.Input().Size).Resize)
	}
}

// MetricChanges lists the differences between s and next, as Changes does, after which the metric
// that selects the best checkpoint is no longer comparable.
func (s Spec) MetricChanges(next Spec) []string {
	before := s.metricOptions()
	after := next.metricOptions()
	if s.RelativeValData != "" && s.RelativeValData == next.RelativeValData { // the project may have moved
		after.ValData = before.ValData
	}
	if s.ValFrom == ValFromPack && next.ValFrom == ValFromPack {
		// The format and size of the images in the pack then affect the metric too.
		before.Store = s.Store
		before.StoreSize = s.StoreSize
		after.Store = next.Store
		after.StoreSize = next.StoreSize
	}
	return before.Changes(after)
}

// MethodChanges lists the differences between s and next, as Changes does, that make next another training method.
func (s Spec) MethodChanges(next Spec) []string {
	var before, after Spec
	copyOptions(AffectsMethod, &before, s)
	copyOptions(AffectsMethod, &after, next)
	return before.Changes(after)
}

// metricOptions returns only the options that define validation and the attack on held-out images, in
// canonical form.
func (s Spec) metricOptions() Spec {
	m := Spec{AdvNorm: s.AttackNorm()}
	copyOptions(AffectsMetric, &m, s)
	if s.BestMetric == MetricTop1 && s.Recipe != RecipeFinetune { // the default
		m.BestMetric = ""
	}
	m.setNormalization(s.Input())

	c := s.Conversion().Canonical()
	m.Fit = c.Fit
	m.Background = c.Background
	m.PixelRange = c.PixelRange
	m.Orientation = c.Orientation
	if eps, err := ParseDistance(s.AdvEps); err == nil {
		m.AdvEps = fmt.Sprintf("%.5g/255", eps*255)
	}
	return m
}

// SameBatches reports whether two jobs divide an epoch of the same images into the same steps.
func (s Spec) SameBatches(other Spec) bool {
	return !slices.ContainsFunc(Options(), func(o Option) bool { return o.Has(AffectsBatches) && o.Value(s) != o.Value(other) })
}

// Changes lists the options in which next differs from s, as "lr 0.1 -> 0.05". It omits options
// with the trait NotAChange, such as the dataset's path.
func (s Spec) Changes(next Spec) []string {
	var out []string
	for _, o := range Options() {
		a := o.Value(s)
		b := o.Value(next)
		if a != b && !o.Has(NotAChange) {
			out = append(out, fmt.Sprintf("%s %.40s -> %.40s", o.Name, cmp.Or(a, "none"), cmp.Or(b, "none")))
		}
	}
	return out
}
