package attack

// Cost is the most that an attack does for one sample, in passes of the network.
type Cost struct {
	Looks     int // without a gradient
	Gradients int // with one
}

// CostOf is what an attack called name may take. Samples that are fooled early take less, where they leave.
func CostOf(name string, o Options) Cost {
	restarts, rivals, averaged := max(o.Restarts, 1), max(o.Classes, 1), max(o.EOT, 1)
	climb := restarts * averaged * (o.Steps + 1)
	switch name {
	case "fgsm", "rfgsm", "fgsm-rs", "nfgsm":
		return Cost{Looks: 2 + restarts, Gradients: restarts}
	case "apgd-ce", "apgd-dlr":
		return Cost{Looks: 2, Gradients: climb}
	case "apgd-t":
		return Cost{Looks: 2, Gradients: rivals * climb}
	case "fab-t":
		return Cost{Looks: 2 + rivals*restarts*o.Steps, Gradients: rivals * restarts * o.Steps}
	case "deepfool":
		return Cost{Looks: 2 + o.Steps, Gradients: o.Steps * (rivals + 1)}
	case "square":
		return Cost{Looks: 2 + o.Steps}
	case "autoattack":
		sum := Cost{Looks: 1}
		for _, g := range stagesOf(o) {
			c := CostOf(g.name, g.options)
			sum.Looks, sum.Gradients = sum.Looks+c.Looks+1, sum.Gradients+c.Gradients
		}
		return sum
	}
	return Cost{Looks: 2 + restarts, Gradients: climb}
}
