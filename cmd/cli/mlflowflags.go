package cli

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"mp/coordinator/server"
	"mp/run/job"
	"mp/run/metrics/mlflow"
)

// AddMLflowFlags adds the flags that select an MLflow server and experiment.
func AddMLflowFlags(f *pflag.FlagSet, t *server.Tracking) {
	f.StringVar(&t.URL, "mlflow", "",
		"log parameters, metrics and attack results to this MLflow server, such as http://127.0.0.1:5000; logging never blocks training; default: none")
	f.StringVar(&t.Experiment, "mlflow-experiment", "mp", "MLflow experiment name; created if missing")
}

// CompleteTracking validates the MLflow server's URL in t, and sets t.Auth from the
// MLFLOW_TRACKING_* variables. It does nothing without a URL.
func CompleteTracking(e *Env, t *server.Tracking) error {
	if t.URL == "" {
		return nil
	}
	if _, err := mlflow.ParseURL(t.URL); err != nil {
		return fmt.Errorf("%w: --mlflow: %w", job.ErrConfig, err)
	}
	get := func(name string) string {
		value, _ := e.Lookup("MLFLOW_TRACKING_" + name)
		return strings.TrimRight(value, "\r\n") // a mounted secret may end in a newline
	}
	t.Auth = mlflow.Auth{Username: get("USERNAME"), Password: get("PASSWORD"), Token: get("TOKEN")}
	if home, _ := e.Lookup("HOME"); home != "" {
		t.Auth.File = filepath.Join(home, ".mlflow", "credentials")
	}
	return nil
}
