package cmd

import (
	"fmt"

	"github.com/spf13/pflag"

	"mp/coordinator/server"
	"mp/job"
	"mp/metrics/mlflow"
)

// addMLflowFlags adds where runs are brought to beside their files.
func addMLflowFlags(f *pflag.FlagSet, t *server.Tracking) {
	f.StringVar(&t.URL, "mlflow", "", "log parameters and metrics to this MLflow server, such as http://127.0.0.1:5000; logging never blocks training; default: none")
	f.StringVar(&t.Experiment, "mlflow-experiment", "mp", "MLflow experiment name; created if missing")
}

// checkTracking refuses what is no address before anything begins.
func checkTracking(t server.Tracking) error {
	if t.URL == "" {
		return nil
	}
	if _, err := mlflow.Address(t.URL); err != nil {
		return fmt.Errorf("%w: --mlflow: %w", job.ErrConfig, err)
	}
	return nil
}
