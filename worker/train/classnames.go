package train

import (
	"slices"

	"mp/data/layout/miniplaces"
	"mp/model/network"
)

// ClassSource is a training split, packed or only listed.
type ClassSource interface {
	Classes() []string
	FolderNames() miniplaces.FolderNames
}

// NumberClasses returns n with the dataset's numbers for the classes that it names after the dataset's folders.
func NumberClasses(n network.Network, images ClassSource) network.Network {
	numbered := images.FolderNames().ToNumbers(n.Classes)

	// Existing runs have matched these by position, with a warning.
	isReordered := len(numbered) == len(images.Classes()) && !slices.Equal(numbered, images.Classes())
	if !isReordered {
		n.Classes = numbered
	}
	return n
}

// listClassNames returns the classes as the run's checkpoints name them.
func (h *History) listClassNames(j *Job) []string {
	switch {
	case j.Spec.IsUnsupervised():
		return j.Spec.ParseOutputs().Classes
	case h.KeepsClassNumbers:
		return j.Data.Train.Classes()
	}
	return j.Data.Train.ClassNames()
}

// restoreClassNames fails if the checkpoint has other classes than the dataset.
func (r *resumer) restoreClassNames() error {
	saved := r.ckpt.Meta.Images.Classes
	images := r.job.Data.Train

	r.state.History.KeepsClassNumbers = images.FolderNames() != nil && slices.Equal(saved, images.Classes())
	return checkSameClasses(saved, r.state.History.listClassNames(r.job))
}
