package attack

// Cost is the number of passes through the network that an attack makes for one sample.
type Cost struct {
	Forwards  int // forward passes without a gradient
	Gradients int // forward and backward passes
}

// MaxCost returns an upper bound on the cost of the named attack. With early stopping, fooled
// samples cost less.
func MaxCost(name string, o Options) Cost {
	if cost := propertiesOf(name).cost; cost != nil {
		return cost(o)
	}
	return Cost{} // an unknown attack cannot run
}

// ascentCost is the cost of an attack that computes one averaged gradient per iterate.
func ascentCost(o Options) Cost {
	restarts := max(o.Restarts, 1)
	return Cost{Forwards: 2 + restarts, Gradients: restarts * max(o.EOT, 1) * (o.Steps + 1)}
}
