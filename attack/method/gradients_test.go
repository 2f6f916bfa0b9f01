package method

import "testing"

func TestThirdDerivativesAreRecognized(t *testing.T) {
	// Value 5 is a differentiable gradient of the network, with respect to the leaf 1. Value 2 is another leaf.
	const start = `{"version":1,"name":"m","hyperparameters":{},"values":[["mp.images",0],["mp.leaf","%0"],["mp.leaf","%0"],` +
		`["mp.net","%1","train",null],["square","%3"],["mp.grad","%4","%1",true],["mul.Tensor","%5","%2"],`
	const end = `,["square","%7"],["add.Tensor","%8","%4"],["mp.result","%9","%3",[]]]}`
	for _, c := range []struct {
		name, value string
		want        bool
	}{
		{"gradient penalty", `["square","%6"]`, false},
		{"Hessian penalty", `["mp.grad","%6","%1",true]`, true},
		{"detached Hessian-vector product", `["mp.grad","%6","%1",false]`, false},
		{"gradient for another leaf", `["mp.grad","%6","%2",true]`, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			m, err := Read(start + c.value + end)
			if err != nil {
				t.Fatal(err)
			}
			if m.hasThirdDerivatives != c.want {
				t.Errorf("got %t, want %t", m.hasThirdDerivatives, c.want)
			}
		})
	}
}

func TestTrainingOfTheHeadIsRecognized(t *testing.T) {
	const start = `{"version":1,"name":"m","hyperparameters":{},"values":[["mp.images",0],["mp.net","%0","train",null],["mp.features","%1"],`
	const end = `,["mp.result","%3","%1",[]]]}`
	for loss, want := range map[string]bool{`["square","%1"]`: true, `["square","%2"]`: false} {
		t.Run(loss, func(t *testing.T) {
			m, err := Read(start + loss + end)
			if err != nil {
				t.Fatal(err)
			}
			if got := m.TrainsHead(); got != want {
				t.Errorf("got %t, want %t", got, want)
			}
		})
	}
}
