package cli

import (
	"fmt"

	"github.com/spf13/pflag"

	"mp/coordinator/server"
	"mp/run/job"
	"mp/run/metrics/mlflow"
)

// AddMLflowFlags adds the flags that select an MLflow server and experiment.
func AddMLflowFlags(f *pflag.FlagSet, t *server.Tracking) {
	f.StringVar(&t.URL, "mlflow", "",
		"log parameters, metrics and attack results to this MLflow server, such as http://127.0.0.1:5000; logging never blocks training; default: none")
	f.StringVar(&t.Experiment, "mlflow-experiment", "", "MLflow experiment of a new run, created if missing; a run that was logged before stays in its own unless you set this")
	f.Lookup("mlflow-experiment").DefValue = mlflow.DefaultExperiment // only for new runs, so the value stays empty
}

// CompleteTracking validates the MLflow server's URL in t, applies the variables of MLflow's client, and warns of
// those that have no effect.
func CompleteTracking(e *Env, t *server.Tracking) error {
	if _, err := mlflow.ParseURL(t.URL); t.URL != "" && err != nil {
		return fmt.Errorf("%w: --mlflow: %w", job.ErrConfig, err)
	}

	config := mlflow.Config{URL: t.URL, Experiment: t.Experiment}
	for _, warning := range config.ReadEnvironment(e.Lookup) {
		e.printNote(e.Stderr, "warning: "+warning)
	}
	t.Auth = config.Auth
	t.Connection = config.Connection
	return nil
}
