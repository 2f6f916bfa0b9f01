package attack_test

import (
	"fmt"
	"slices"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/attack/attacktest"
	"mp/ops"
)

// withNoisyNetwork runs f on the test network in float64, on the same with noise on its input, and on a batch.
func withNoisyNetwork(t *testing.T, f func(s *ops.Scope, plain, noisy *attack.Net, b attack.Batch)) {
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		n, err := attacktest.NewNetwork(s, ops.Float64)
		if err != nil {
			return err
		}
		defer n.Free()
		plain, noisy := n.Net(0), n.Net(0)
		noisy.Forward = func(s *ops.Scope, z torch.Tensor) torch.Tensor {
			return plain.Forward(s, s.Add(z, s.Scale(s.Normal(z, s.FreshKeys(z.Shape()[0])), .1)))
		}
		f(s, plain, noisy, n.Batch(s))
		return s.Err()
	})
}

// selectBatch returns some samples of b.
func selectBatch(s *ops.Scope, b attack.Batch, rows ...int64) attack.Batch {
	part := attack.Batch{X: s.Rows(b.X, ops.From(s, rows, int64(len(rows)))), Randomized: b.Randomized}
	for _, i := range rows {
		part.Labels, part.Targets, part.Keys = append(part.Labels, b.Labels[i]), append(part.Targets, b.Targets[i]), append(part.Keys, b.Keys[i])
	}
	return part
}

func isClose(got, want []float64) bool {
	return len(got) == len(want) && len(want) > 0 && mismatchFractions(got, want, 1, 1e-9)[0] == 0
}

func TestStagedAttacksMatchGeneralOnes(t *testing.T) {
	cases := []attacktest.Case{
		{Name: "pgd", Options: attack.Options{Steps: 10, Start: attack.StartUniform, EarlyStop: true}},
		{Name: "pgd", Options: attack.Options{Steps: 7, Start: attack.StartUniform, EarlyStop: true, Restarts: 3, Loss: attack.Margin}},
		{Name: "pgd", Options: attack.Options{Steps: 4, Start: attack.StartUniform, Norm: attack.L2, Eps: .2, Restarts: 2, Loss: attack.DLR}},
		{Name: "pgd", Options: attack.Options{Steps: 6, Start: attack.StartNormal, Loss: attack.KL}},
		{Name: "bim", Options: attack.Options{Steps: 10, Eps: .03, EarlyStop: true, Goal: attack.Targeted}},
		{Name: "bim", Options: attack.Options{Steps: 20, Eps: .5, EarlyStop: true}}, // ends after its first stage
		{Name: "mifgsm", Options: attack.Options{Steps: 8, Decay: .9, Goal: attack.LeastLikely}},
		{Name: "eotpgd", Options: attack.Options{Steps: 4, EOT: 2, Start: attack.StartUniform, Goal: attack.RandomTarget}},
		{Name: "mifgsm", Options: attack.Options{Steps: 7, Decay: .9, EarlyStop: true}},
		{Name: "rfgsm", Options: attack.Options{Steps: 1, StepSize: .002}},
		{Name: "nfgsm", Options: attack.Options{Steps: 1, StepSize: .004}},
	}
	withNoisyNetwork(t, func(s *ops.Scope, plain, noisy *attack.Net, all attack.Batch) {
		for _, c := range cases {
			if c.Options.Eps == 0 {
				c.Options.Eps = .01
			}
			general, err := attack.New(c.Name, c.Options)
			if err != nil {
				t.Error(err)
				return
			}
			for _, v := range []*attack.Net{plain, noisy} {
				all.Randomized = v == noisy
				var w attack.Workspace
				staged := attack.NewStaged(general, &w, 9)
				for _, b := range []attack.Batch{selectBatch(s, all, 0, 1, 2, 3, 4, 5, 0, 1, 2), selectBatch(s, all, 5, 4, 1, 3, 3, 0, 2, 4, 5)} { // nothing may remain of the first
					name := fmt.Sprintf("%s %+v, randomised %t", c.Name, c.Options, b.Randomized)
					want, wantErr := general.Perturb(t.Context(), s, v, b)
					got, err := staged.Perturb(t.Context(), s, v, b)
					if err != nil || wantErr != nil {
						t.Errorf("%s: %v, %v", name, err, wantErr)
						return
					}
					sameImages := isClose(ops.Values[float64](s, got.X), ops.Values[float64](s, want.X))
					samePeaks := isClose(ops.Values[float64](s, got.GradientPeak), ops.Values[float64](s, want.GradientPeak))
					if !sameImages || !samePeaks || !slices.Equal(got.Queries, want.Queries) {
						t.Errorf("%s: same images %t, same peaks %t, queries %v, want %v", name, sameImages, samePeaks, got.Queries, want.Queries)
					}
				}
				w.Free()
			}
		}
	})
}

// Attacks drop finished samples from the batch. The others must keep their own noise.
func TestNoiseOfVictimIsIndependentOfBatch(t *testing.T) {
	withNoisyNetwork(t, func(s *ops.Scope, _, noisy *attack.Net, b attack.Batch) {
		b.Randomized = true
		for _, name := range attack.Names() {
			o, _ := attack.Defaults(name) // the name is known
			if o.Steps, o.Restarts, o.Classes = 4, 2, 2; name == "autoattack" {
				o.Steps = 1
			}
			if o.Norm == attack.Linf {
				o.Eps = .01
			}
			c := attacktest.Case{Name: name, Options: o}
			whole := mustPerturb(t, s, noisy, b, c)
			for _, rows := range [][]int64{{4, 2, 5}, {3}} {
				got := ops.Values[float64](s, mustPerturb(t, s, noisy, selectBatch(s, b, rows...), c))
				if want := ops.Values[float64](s, s.Rows(whole, ops.From(s, rows, int64(len(rows))))); !isClose(got, want) {
					t.Errorf("%s: the images %v differ from those in the whole batch", name, rows)
				}
			}
		}
	})
}
