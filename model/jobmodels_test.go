package model_test

import (
	"slices"
	"testing"

	"mp/model"
	"mp/ops"
	"mp/run/job"
)

// A new network needs both a constructor in this package and a row in job.Models.
func TestJobModelsMatchConstructors(t *testing.T) {
	if constructors, rows := model.Names(), slices.Sorted(slices.Values(job.ModelNames())); !slices.Equal(constructors, rows) {
		t.Fatalf("package model has %q, but the table in package job has %q", constructors, rows)
	}
	withCPUScope(t, func(s *ops.Scope) error {
		for _, row := range job.Models() {
			m, err := model.New(s, row.Name, model.Options{Classes: 5, Seed: 1})
			if err != nil {
				return err
			}
			for _, other := range job.Models() {
				has := slices.ContainsFunc(m.Params.Params(), func(p *ops.Param) bool { return p.Name == other.Tensor })
				if want := other.Name == row.Name; has != want {
					t.Errorf("%s has the parameter %s: %t; %s is recognised by it", row.Name, other.Tensor, has, other.Name)
				}
			}
			m.Free()
		}
		return nil
	})
}
