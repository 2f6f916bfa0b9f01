// Package mlflow exports a run's parameters, metrics and attack results to an MLflow tracking server, through the
// REST API.
//
// The package defines the metrics' names, and leaves retries to the caller. Start reading at Exporter.
package mlflow

import (
	"fmt"
	"net/url"

	"mp/internal/userinfo"
)

// DefaultExperiment gets the new runs unless Config names an experiment.
const DefaultExperiment = "mp"

// Config configures an Exporter.
type Config struct {
	URL        string // HTTP or HTTPS URL of the server; may contain a user and password
	Experiment string // created if it does not exist; empty: the one that has the run, or else DefaultExperiment
	Auth       Auth
	Connection Connection
	Dir        string   // the run directory
	UIDs       []string // unique IDs of the jobs that have trained the run, oldest first; at least one
}

// ParseURL parses and validates a server's URL.
func ParseURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Host == "" {
		return nil, fmt.Errorf("invalid MLflow server URL %q: expected one such as http://127.0.0.1:5000", userinfo.Remove(text))
	}
	return u, nil
}
