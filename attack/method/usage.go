package method

import (
	"slices"

	"mp/model"
)

func (m *Method) calls(op string) bool {
	return slices.ContainsFunc(m.program.Nodes, func(n model.ProgramNode) bool { return n.Op == op })
}

// UsesTeacher reports whether the method calls the teacher.
func (m *Method) UsesTeacher() bool { return m.calls(opTeacher) }

// UsesEMA reports whether the method calls the EMA network.
func (m *Method) UsesEMA() bool { return m.calls(opEMA) }

// UsesTargets reports whether the method reads the soft targets.
func (m *Method) UsesTargets() bool { return m.calls(opTargets) }

// UsesLabels reports whether the method depends on the labels. Using only their shape does not count.
func (m *Method) UsesLabels() bool {
	isLabels := func(i int) bool { return m.program.Nodes[i].Op == opLabels }
	readsValues := func(n model.ProgramNode) bool {
		readsShape := n.Op == opUniform || n.Op == opNormal
		return !readsShape && slices.ContainsFunc(n.Inputs, isLabels)
	}
	return m.UsesTargets() || len(m.tables) > 0 || slices.ContainsFunc(m.program.Nodes, readsValues)
}

// UsesTargetClass reports whether an attack or a loss reads the target classes.
func (m *Method) UsesTargetClass() bool { return m.calls(opTargetClass) }

// UsesTeacherLogits reports whether the method needs more of the teacher than its features.
func (m *Method) UsesTeacherLogits() bool {
	isTeacher := func(i int) bool { return m.program.Nodes[i].Op == opTeacher }
	return slices.ContainsFunc(m.program.Nodes, func(n model.ProgramNode) bool {
		return n.Op != opFeatures && slices.ContainsFunc(n.Inputs, isTeacher)
	})
}

// TrainsHead reports whether the loss depends on more of s.net than its features.
func (m *Method) TrainsHead() bool {
	nodes := m.program.Nodes
	isNet := func(i int) bool { return nodes[i].Op == opNet }
	for i, use := range gradientUses(nodes, Training) {
		n := nodes[i]
		passesGradient := use&forUpdate != 0 && n.Op != "detach"
		if passesGradient && n.Op != opFeatures && slices.ContainsFunc(n.Inputs, isNet) {
			return true
		}
	}
	return false
}

// UsesNetFeatures reports whether the method reads the features of s.net.
func (m *Method) UsesNetFeatures() bool { return m.readsFeaturesOf(opNet) }

// UsesDoubleBackward reports whether the method differentiates the gradient of s.net or s.teacher.
func (m *Method) UsesDoubleBackward() bool {
	return m.isDifferentiated(opNet, twice) || m.isDifferentiated(opTeacher, twice)
}

// CountGradients returns the number of gradients that the method computes.
func (m *Method) CountGradients() (count int) {
	for _, n := range m.program.Nodes {
		if n.Op == opGrad {
			count++
		}
	}
	return count
}

func (m *Method) readsFeaturesOf(networks ...string) bool {
	for call := range m.hasFeatures {
		if slices.Contains(networks, m.program.Nodes[call].Op) {
			return true
		}
	}
	return false
}

// inputOp returns the operation of node i's first input.
func (m *Method) inputOp(i int) string { return m.program.Nodes[m.program.Nodes[i].Inputs[0]].Op }
