package train

import (
	"fmt"
	"slices"
	"strings"

	"mp/internal/plain"
	"mp/model"
	"mp/model/network"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
)

// maxListedClasses limits the number of class names in a message.
const maxListedClasses = 12

// ReadInit returns the job's model with the weights of ckpt, the open checkpoint of Spec.Init.
func ReadInit(spec job.Spec, ckpt *checkpoint.State) (n network.Network, err error) {
	ckpt, hasSeed := ckpt.SelectSeed(spec.Seed)
	if !hasSeed {
		return n, fmt.Errorf("%w: --seed %d: %s has initial weights only for the seeds %s: choose one of them, or export it with more seeds",
			job.ErrConfig, spec.Seed, spec.Init, ckpt.FormatSeeds())
	}

	var graph *model.Graph
	if spec.Graph != "" {
		if graph, err = model.ReadGraph(spec.Graph); err != nil {
			return n, fmt.Errorf("%s: %w", spec.Model, err)
		}
	}
	if ckpt, err = network.MatchState(graph, ckpt); err != nil {
		return n, fmt.Errorf("start from %s: %w", spec.Init, err)
	}
	return network.FromState(network.File{Path: spec.Init, Arch: spec.Model}, graph, ckpt), nil
}

// MatchInit is Network.MatchClasses for the network of Spec.Init, without the rules that are newer than the job.
func MatchInit(n network.Network, spec job.Spec, dataset []string) (network.Network, []string) {
	switch {
	case spec.IsUnsupervised():
		if classes := spec.ParseOutputs().Classes; classes != nil {
			return n, classes
		}
		return n, n.Classes
	case spec.ClassIndices:
		if adapted, err := n.ForSoftmax(dataset); err == nil { // A head that does not fit is replaced.
			n = adapted
		}
		return n.MatchClasses(dataset)
	case spec.ClassAliases:
		return n.RespellClasses(dataset), dataset
	}
	return n, dataset
}

// loadPretrained loads the weights of Spec.Init. The head may have a different shape. It logs the
// tensors that were not loaded, and restarts the EMA.
func (st *State) loadPretrained(s *ops.Scope, ckpt *checkpoint.State) error {
	spec := &st.Job.Spec
	// NewHead tolerates a mismatch only in the head, and Partial in any tensor.
	mode := model.NewHead
	if spec.InitPartial {
		mode = model.Partial
	}
	n, err := ReadInit(*spec, ckpt)
	if err != nil {
		return err
	}
	if spec.ClassIndices && !spec.IsUnsupervised() {
		n = NumberClasses(n, st.Job.Data.Train)
	}
	n, classes := MatchInit(n, *spec, st.Job.Data.Train.Classes())
	for _, text := range n.Warnings {
		st.env.Log("init", text, true)
	}
	if st.Model.Head() == "" {
		st.warnOfMissingHead(n.Classes, classes)
	}
	note, err := st.remapHead(n, classes)
	if err != nil {
		return fmt.Errorf("start from %s: %w", spec.Init, err)
	}
	skipped, err := st.Model.Load(s, n.Arrays, mode)
	if err != nil {
		return fmt.Errorf("start from %s: %w; use --init-partial to load the tensors that match", spec.Init, err)
	}
	if spec.LinearProbe { // The probe replaces the head, so messages about the head would mislead.
		note = ""
		for _, head := range model.Heads(spec.Model, st.Model.Graph()) {
			skipped = slices.DeleteFunc(skipped, func(line string) bool { return strings.HasPrefix(line, head+".") })
		}
	}
	if note != "" {
		st.env.Log("init", note, false)
	}
	if len(skipped) > 0 {
		st.env.Log("init", fmt.Sprintf("%d tensors were not loaded from %s: %s", len(skipped), spec.Init, strings.Join(skipped, "; ")), false)
	}
	st.resetWeightCopies(s)
	return s.Err()
}

// warnOfMissingHead reports what has no effect on a network without a head. These are not errors, because existing runs
// must resume.
func (st *State) warnOfMissingHead(saved, current []string) {
	spec := &st.Job.Spec
	warn := func(effect string) { st.env.Log("init", fmt.Sprintf("%s %s, so %s", spec.Model, noHead, effect), true) }
	if spec.HeadLRFactor != 1 {
		warn("--head-lr-factor has no effect")
	}
	if saved != nil && !slices.Equal(saved, current) {
		warn("its classes are matched to the dataset's by position, not by name: " + plain.JoinTruncated(saved, maxListedClasses))
	}
}

// remapHead reorders the rows of the head in n.Arrays to match the dataset's classes, current, by name. Classes that n
// lacks keep the model's initial values. It returns a message for the log, or "" if nothing was remapped.
func (st *State) remapHead(n network.Network, current []string) (string, error) {
	head := network.HeadArrays(st.Model.HeadLayers(), n.Arrays)
	saved := n.Classes
	if len(head) == 0 || saved == nil || slices.Equal(saved, current) {
		return "", nil
	}
	savedRow := make(map[string]int, len(saved))
	for i, name := range saved {
		savedRow[name] = i
	}
	for name, a := range head {
		flat := st.Model.Params
		if findParam(flat, name) == nil && len(difference(current, saved)) == 0 { // A frozen head cannot learn a new row.
			flat = st.Model.Fixed
		}
		p := findParam(flat, name)
		if p == nil && slices.Contains(st.Job.Spec.FreezePatterns(), job.FreezeAsExported) {
			return "", fmt.Errorf("%w: %s is frozen, so it cannot learn the classes %s; it has %s: "+
				"export it with the dataset's class names, or with requires_grad=True", job.ErrConfig, name,
				plain.JoinTruncated(difference(current, saved), maxListedClasses), plain.JoinTruncated(saved, maxListedClasses))
		} else if p == nil {
			st.env.Log("init", name+" is frozen, so its classes are matched to the dataset's by position, not by name", true)
		}
		sameRowShape := p != nil && slices.Equal(p.Shape[1:], a.Shape[1:])
		isFloat32 := int64(len(a.Data)) == 4*ops.Numel(a.Shape)
		if !sameRowShape || !isFloat32 {
			return "", nil // Model.Load reports the mismatch.
		}
		values, err := flat.ReadParam(p)
		if err != nil {
			return "", err
		}
		rowBytes := len(a.Data) / len(saved)
		for i, class := range current {
			if row, ok := savedRow[class]; ok {
				copy(values[i*rowBytes:(i+1)*rowBytes], a.Data[row*rowBytes:])
			}
		}
		n.Arrays[name] = model.Array{Shape: p.Shape, Data: values}
	}
	source := st.Job.Spec.Init
	switch added := difference(current, saved); {
	case len(added) == len(current):
		return fmt.Sprintf("%s has different classes from the dataset: the last layer is initialised randomly", source), nil
	case len(added) > 0:
		return fmt.Sprintf("%s has %d of the %d classes; the others are initialised randomly: %s",
			source, len(current)-len(added), len(current), plain.JoinTruncated(added, maxListedClasses)), nil
	}
	return fmt.Sprintf("the classes of %s are reordered by name to match the dataset", source), nil
}

// difference returns the elements of a that are not in b.
func difference(a, b []string) []string {
	inB := make(map[string]bool, len(b))
	for _, name := range b {
		inB[name] = true
	}
	return slices.DeleteFunc(slices.Clone(a), func(name string) bool { return inB[name] })
}
