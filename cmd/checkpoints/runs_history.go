package checkpoints

import (
	"fmt"

	"mp/cmd/cli"
	"mp/internal/plain"
	"mp/run/metrics"
	"mp/run/stored"
)

// printHistory prints the curves of the run in dir as JSON, for mp_trainer.history.
func printHistory(e *cli.Env, dir string) error {
	r := stored.Read(stored.Source{Dir: dir, OnEvent: func(metrics.Event) {}})
	for _, log := range r.Damage {
		if log.Err != nil || log.Invalid > 0 {
			fmt.Fprintf(e.Stderr, "warning: %s of %s is damaged, so the history may lack rows\n", log.File, plain.Escape(dir))
		}
	}

	steps, _ := r.History.Steps()
	return e.PrintJSON(map[string]any{"steps": steps, "epochs": r.Epochs, "validations": r.Validations, "unsupervised": r.Spec.IsUnsupervised()})
}
