package network

import (
	"fmt"
	"maps"
	"slices"

	"mp/data/imagenet"
	"mp/internal/job"
	"mp/model"
)

// This file adapts a network to a dataset that has other names for its classes, or only some of them.

// RespellClasses returns the network with the dataset's names for its ImageNet classes. It adds a
// warning if it had to assume their order.
func (n Network) RespellClasses(dataset []string) Network {
	var assumesOrder bool
	if n.Classes, assumesOrder = imagenet.Respell(n.Classes, n.Outputs(), dataset); assumesOrder {
		n.Warnings = append(slices.Clone(n.Warnings), FormatOrderWarning(n.Path))
	}
	return n
}

// FormatOrderWarning returns the warning for a file whose classes imagenet.Respell matched by position.
func FormatOrderWarning(path string) string {
	return fmt.Sprintf("either %s or the dataset has no class names: assuming ImageNet's %d classes, in the order of their WordNet IDs",
		path, imagenet.Classes)
}

// KeepOutputs returns the network with only its first count outputs, which must have names.
func (n Network) KeepOutputs(count int) (Network, error) {
	outputs, head := n.Outputs(), HeadArrays(model.Heads(n.Arch, n.Graph), n.Arrays)
	if len(head) == 0 {
		return n, fmt.Errorf("%w: %s does not end with a linear layer, so its logits cannot be restricted to the dataset's classes: "+
			"export it with only those", job.ErrConfig, n.Path)
	}
	n.Classes, n.Arrays = n.Classes[:count], maps.Clone(n.Arrays)
	for name, a := range head {
		n.Arrays[name] = model.Array{Shape: append([]int64{int64(count)}, a.Shape[1:]...), Data: a.Data[:len(a.Data)/outputs*count]}
	}
	var err error
	if n.Graph != nil {
		n.Graph, err = n.Graph.WithClasses(count)
	}
	return n, err
}
