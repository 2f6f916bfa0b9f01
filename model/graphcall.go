package model

import (
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// OperationCall is a call of one of Operations.
type OperationCall struct {
	Name    string
	Args    []any     // in the types of ops.Scope.Call, with int64 for integers
	DType   ops.DType // of the forward pass
	Samples int64     // the batch size
	Mode    Mode
}

// Apply computes the call as a graph does for the results of earlier operations, and returns all of its results.
func (c OperationCall) Apply(s *ops.Scope) []torch.Tensor {
	g, operands := c.buildGraph()
	last := ref(len(operands))
	if err := g.validateNode(g.nodes[last], nil); err != nil {
		s.Fail(fmt.Errorf("call %s: %w", c.Name, err))
	}
	images := s.Call("empty.memory_format", []int64{0}, c.DType, nil, s.Device()) // only its dtype is read
	if s.Err() != nil {
		return nil
	}

	b := &builder{summary: &summaryRecorder{}}
	m := &graphCompiler{builder: b, net: b.newGraphNet(g), consumers: g.consumers(), stepInputs: make([][]ref, len(g.nodes))}
	m.stepInputs[last] = collectRefs(any(g.nodes[last].args))
	m.net.stepInputs = m.stepInputs
	p := &graphPass{
		Scope: s, net: m.net, mode: c.Mode, images: images, batchSize: c.Samples,
		values: append(operands, torch.Tensor{}), lists: map[ref][]torch.Tensor{},
	}
	p.dtype = p.dtypeOf(int(last))
	y := m.compileStep(last)(p)
	if g.returnsList(last) {
		return p.lists[last]
	}
	return []torch.Tensor{y}
}

// buildGraph returns a graph with one node for each tensor argument and then the call, and those tensors.
func (c OperationCall) buildGraph() (g *Graph, operands []torch.Tensor) {
	g = &Graph{Name: c.Name, signatures: map[string]operation{}}
	if signature, ok := operationSignatures[c.Name]; ok {
		g.signatures[c.Name] = signature
	}
	var convert func(arg any) any
	convert = func(arg any) any {
		list := []any{}
		switch arg := arg.(type) {
		case torch.Tensor:
			operands = append(operands, arg)
			g.nodes = append(g.nodes, node{op: "operand"})
			return ref(len(operands) - 1)
		case []torch.Tensor:
			for _, t := range arg {
				list = append(list, convert(t))
			}
			return list
		case []int64:
			for _, n := range arg {
				list = append(list, n)
			}
			return list
		}
		return arg
	}

	call := node{op: c.Name}
	for _, arg := range c.Args {
		call.args = append(call.args, convert(arg))
	}
	g.nodes = append(g.nodes, call)
	g.result = ref(len(operands))
	return g, operands
}

// operationSignatures is operations, built once for the thousands of calls of a conformance test.
var operationSignatures = operations()
