package attack

// Cost is the number of passes through the network that an attack makes for one sample.
type Cost struct {
	Forwards  int // forward passes without a gradient
	Gradients int // forward and backward passes
}

// MaxCost returns an upper bound on the cost of the named attack. With early stopping, fooled
// samples cost less.
func MaxCost(name string, o Options) Cost {
	restarts, classes, eot := max(o.Restarts, 1), max(o.Classes, 1), max(o.EOT, 1)
	gradients := restarts * eot * (o.Steps + 1)
	switch name {
	case "fgsm", "rfgsm", "fgsm-rs", "nfgsm":
		return Cost{Forwards: 2 + restarts, Gradients: restarts * eot}
	case "apgd-ce", "apgd-dlr":
		return Cost{Forwards: 2, Gradients: gradients}
	case "apgd-t":
		return Cost{Forwards: 2, Gradients: classes * gradients}
	case "fab-t":
		return Cost{Forwards: 2 + classes*restarts*o.Steps, Gradients: classes * restarts * o.Steps}
	case "deepfool":
		return Cost{Forwards: 2 + o.Steps, Gradients: o.Steps * (classes + 1)}
	case "square":
		return Cost{Forwards: 2 + o.Steps}
	case "autoattack":
		sum := Cost{Forwards: 1}
		for _, g := range selectStages(o) {
			c := MaxCost(g.name, g.options)
			sum.Forwards, sum.Gradients = sum.Forwards+c.Forwards+1, sum.Gradients+c.Gradients
		}
		return sum
	}
	return Cost{Forwards: 2 + restarts, Gradients: gradients}
}
