package job

import (
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
	"strconv"

	"github.com/goccy/go-yaml/ast"

	"mp/data/input"
)

// This file migrates the jobs of earlier versions. A missing option gets the value that those versions used.

// UnmarshalJSON reads a job of any version. An option that is missing from text and unset in s gets the value that
// earlier versions used.
func (s *Spec) UnmarshalJSON(text []byte) error {
	type fields Spec
	f := fields(*s)
	f.Layers = cmp.Or(f.Layers, LayersLibrary)
	f.Sampling = cmp.Or(f.Sampling, SamplingUniform)
	f.HeadLRFactor = cmp.Or(f.HeadLRFactor, 1)
	f.StoreSize = cmp.Or(f.StoreSize, StoreAuto)
	f.Store = cmp.Or(f.Store, StoreAuto)
	f.SkipBad = cmp.Or(f.SkipBad, DefaultSkipBad)
	f.ValSplit = cmp.Or(f.ValSplit, "0.1")
	if f.Channels == 0 {
		(*Spec)(&f).setNormalization(input.Default(0))
	}
	f.ValFrom = cmp.Or(f.ValFrom, ValFromPack)
	f.Fit = cmp.Or(f.Fit, input.Crop)
	f.Flip = true

	if err := json.Unmarshal(text, &f); err != nil {
		return err
	}
	if f.Adversarial == adversarialByMethod {
		f.Adversarial = AdversarialNone
	}
	f.Conv = RemoveGuard(f.Conv)
	*s = Spec(f)
	s.migrateInputOptions()
	return nil
}

// migrateInputOptions completes the job of a version without val-size. Those validated at the size of their packs, but at
// least at that of MiniPlaces, and did not record which preprocessing options the user set.
func (s *Spec) migrateInputOptions() {
	sizes, err := ParseSizes(s.ImageSize)
	if s.ValSize != "" || err != nil {
		return
	}
	for _, o := range Options() {
		if o.Has(DefaultFromInput) && !o.IsZero(*s) && !s.IsDerived(o) {
			s.MarkExplicit(o)
		}
	}

	size := max(input.MiniPlacesSize, min(s.estimateStoredSize(), sizes.Max()))
	s.ValSize = strconv.Itoa(size)
	if s.Input().ShortSide() < size { // the crop had a border
		s.Scale = ScaleNone
	}
}

// dropRetiredKeys removes the keys with which runs selected a rounding of the gradient sum.
func dropRetiredKeys(file *ast.MappingNode) {
	file.Values = slices.DeleteFunc(file.Values, func(v *ast.MappingValueNode) bool {
		key := v.Key.GetToken().Value
		return key == "coarse-sum" || key == "unbiased-sum"
	})
}

// RunFile returns the Layer of the job.yaml that a run of any version wrote. Unlike File, it
// defaults to --layers library.
func RunFile(name string, content []byte) Layer {
	file := File(name, content)
	return func(s *Spec) error {
		s.Layers = LayersLibrary
		return file(s)
	}
}

// LeavesGPULayersOpen reports whether layers leave --gpu-layers to the default for the devices. The job of an
// earlier run does not: if it lacks the option, the run used libtorch's layers.
func LeavesGPULayersOpen(layers ...Layer) (bool, error) {
	s := Spec{GPULayers: Auto}
	for _, layer := range layers {
		if err := layer(&s); err != nil {
			return false, err
		}
	}
	return s.GPULayers == Auto, nil
}

// fillMissingKeys prepares s for a job file that a run wrote. Such a file lists every option of its
// version, so a missing one gets the value that earlier versions used, not the recipe's default.
func (s *Spec) fillMissingKeys(hasValSize bool) {
	s.Fit = input.Crop
	s.Background = ""
	s.PixelRange = ""
	s.Flip = true
	for _, o := range Options() {
		if o.Optional { // an option that job files omit while it is zero
			reflect.ValueOf(o.Field(s)).Elem().SetZero()
		}
	}
	if !hasValSize {
		s.ValSize = ""
		s.ValFrom = ValFromPack
		s.Antialias = false
		s.setNormalization(input.Default(0))
	}
}

// adversarialByMethod is the value of Adversarial with which earlier releases submitted a job with a training method.
const adversarialByMethod = "training-method (upgrade the cluster)"
