package network

import (
	"maps"
	"strings"
	"testing"

	"mp/model"
	"mp/run/job"
)

// fillNetwork returns a network whose head is fc, and whose tensors all have one value.
func fillNetwork(value byte, names string) Network {
	n := Network{Arch: job.ModelResNet18, Arrays: map[string]model.Array{}}
	for name := range strings.FieldsSeq(names) {
		n.Arrays[name] = model.Array{Shape: []int64{1, 1}, Data: []byte{value, 0, 0, 0}}
	}
	return n
}

func TestInClassifierReplacesOnlyTheEncoder(t *testing.T) {
	for name, c := range map[string]struct {
		run, classifier string
		want            map[string]byte // 1: the run's tensor; nil: an error
	}{
		"same names":       {"conv.weight fc.weight", "conv.weight fc.weight", map[string]byte{"conv.weight": 1, "fc.weight": 2}},
		"final projection": {"conv.weight fc.weight", "e.conv.weight e.fc.weight fc.weight", map[string]byte{"e.conv.weight": 1, "e.fc.weight": 1, "fc.weight": 2}},
		"added projection": {"conv.weight", "e.conv.weight proj fc.weight", map[string]byte{"e.conv.weight": 1, "proj": 2, "fc.weight": 2}},
		"another encoder":  {"conv.weight lora.weight", "conv.weight fc.weight", nil},
		"two encoders":     {"conv.weight", "a.conv.weight b.conv.weight fc.weight", nil},
		"no head":          {"conv.weight", "conv.weight", nil},
	} {
		t.Run(name, func(t *testing.T) {
			n, err := fillNetwork(1, c.run).InClassifier(fillNetwork(2, c.classifier))
			var got map[string]byte
			if err == nil {
				got = map[string]byte{}
				for name, a := range n.Arrays {
					got[name] = a.Data[0]
				}
			}
			if !maps.Equal(got, c.want) {
				t.Errorf("got %v and error %v, want %v", got, err, c.want)
			}
		})
	}
}
