package model

import (
	"fmt"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Program is a list of values in the format of a Graph, without parameters. Besides a graph's operations it has
// external ones, which the caller implements. A training method is a Program.
type Program struct {
	Nodes []ProgramNode

	graph    *Graph
	external map[string]string
}

// ProgramNode is one value of a Program.
type ProgramNode struct {
	Op string
	// Args has an int for each reference to an earlier node. Other arguments are int64, float64, bool, string, nil,
	// or a []any of these.
	Args   []any
	Inputs []int // the nodes that Args refer to
}

// ReadProgram validates values, whose numbers must be json.Number. external has the signatures of the external
// operations, in the type codes of operations. The last value must be external.
func ReadProgram(constants []Constant, values [][]any, external map[string]string) (*Program, error) {
	g := &Graph{Classes: 1, ImageSize: 1, Constants: constants, Values: values, Result: fmt.Sprintf("%%%d", len(values)-1), signatures: operations()}
	for name, signature := range external {
		g.signatures[name] = operation{argTypes: strings.Fields(signature)}
	}
	if err := g.validate(); err != nil {
		return nil, err
	}
	p := &Program{graph: g, external: external}
	for i, n := range g.nodes {
		switch n.op {
		case "input", "parameter", "buffer", "batch_norm", "dropout", "feature_dropout", "drop_path":
			return nil, fmt.Errorf("value %d: operation %s is only for networks", i, n.op)
		}
		node := ProgramNode{Op: n.op, Args: plainArgument(n.args).([]any)}
		for _, r := range collectRefs(n.args) {
			node.Inputs = append(node.Inputs, int(r))
		}
		p.Nodes = append(p.Nodes, node)
	}
	return p, nil
}

// plainArgument converts an argument to the types of ProgramNode.Args.
func plainArgument(a any) any {
	switch a := a.(type) {
	case ref:
		return int(a)
	case ops.Text:
		return string(a)
	case []any:
		list := make([]any, len(a))
		for i, x := range a {
			list[i] = plainArgument(x)
		}
		return list
	}
	return a
}

// ProgramHost supplies one run of a program with its external operations. It is called on the device's thread.
type ProgramHost interface {
	// Call computes an external node. value returns the tensor of one of its inputs, which is valid during the call.
	// s is closed afterwards, and reports errors.
	Call(s *ops.Scope, node int, value func(node int) torch.Tensor) torch.Tensor
	// NeedsGrad reports whether autograd must record a node.
	NeedsGrad(node int) bool
}

// CompiledProgram is a Program with its constants on a device. It may be used only on that device's thread.
type CompiledProgram struct {
	net       *graphNet
	constants Model       // has nothing else
	host      ProgramHost // of the current run
}

// Compile prepares the program for s's device. The caller must call Free, also if s has failed.
func (p *Program) Compile(s *ops.Scope) *CompiledProgram {
	b := &builder{options: Options{Classes: p.graph.Classes}, summary: &summaryRecorder{}}
	c := &CompiledProgram{net: b.compileGraph(p.graph).(*graphNet)}
	c.constants.constants = b.constants
	c.constants.uploadConstants(s)
	for i, compute := range c.net.steps {
		if _, ok := p.external[p.Nodes[i].Op]; ok {
			compute = func(pass *graphPass) torch.Tensor {
				value := func(node int) torch.Tensor { return pass.tensor(ref(node)) }
				return pass.Run(func(s *ops.Scope) torch.Tensor { return c.host.Call(s, i, value) })
			}
		}
		if compute == nil {
			continue
		}
		c.net.steps[i] = func(pass *graphPass) (y torch.Tensor) {
			if c.host.NeedsGrad(i) {
				return compute(pass)
			}
			pass.NoGrad(func() { y = compute(pass) })
			return y
		}
	}
	return c
}

// Run computes all values, and frees them. images [N C H W] determine the batch size and the floating-point dtype.
func (c *CompiledProgram) Run(s *ops.Scope, images torch.Tensor, host ProgramHost) {
	if s.Err() != nil {
		return
	}
	scope := s.Child()
	defer scope.Close()
	c.host = host
	pass := &graphPass{
		Scope: scope, net: c.net, images: images, batchSize: images.Shape()[0],
		values: make([]torch.Tensor, len(c.net.steps)), lists: map[ref][]torch.Tensor{},
	}
	pass.runSteps()
	c.host = nil
}

// Free releases the constants.
func (c *CompiledProgram) Free() { c.constants.Free() }
