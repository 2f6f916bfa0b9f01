package mlflow

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// ignoredVariable is a variable of MLflow's client that has no effect on mp.
type ignoredVariable struct {
	name   string
	advice string
}

// listIgnoredVariables follows mlflow/environment_variables.py of MLflow 3.19.
func listIgnoredVariables() []ignoredVariable {
	const (
		credentials = "use MLFLOW_TRACKING_TOKEN, a user name and password, or a proxy that authenticates"
		retries     = "mp has its own schedule of retries"
		connections = "mp has its own pool of connections"
	)
	return []ignoredVariable{
		{"MLFLOW_TRACKING_AUTH", credentials},
		{"MLFLOW_EXPERIMENT_ID", "pass the experiment's name as --mlflow-experiment"},
		{"MLFLOW_RUN_ID", "each run of mp has its own run in MLflow"},
		{"MLFLOW_HTTP_REQUEST_MAX_RETRIES", retries},
		{"MLFLOW_HTTP_REQUEST_BACKOFF_FACTOR", retries},
		{"MLFLOW_HTTP_REQUEST_BACKOFF_JITTER", retries},
		{"MLFLOW_HTTP_RESPECT_RETRY_AFTER_HEADER", retries},
		{"MLFLOW_HTTP_POOL_CONNECTIONS", connections},
		{"MLFLOW_HTTP_POOL_MAXSIZE", connections},
		{"MLFLOW_HTTP_TCP_KEEPALIVE", connections},
		{"MLFLOW_HTTP_TCP_KEEPALIVE_IDLE", connections},
		{"MLFLOW_HTTP_TCP_KEEPALIVE_INTERVAL", connections},
		{"MLFLOW_HTTP_TCP_KEEPALIVE_COUNT", connections},
	}
}

// environment reads variables, and collects a warning for each one that is set but has no effect.
type environment struct {
	lookup   func(name string) (string, bool)
	warnings []string
}

// ReadEnvironment sets c.Auth and c.Connection from the variables of MLflow's client, and returns a warning for each
// one that it ignores. c must have its URL, which may be empty, and its Experiment.
func (c *Config) ReadEnvironment(lookup func(name string) (string, bool)) (warnings []string) {
	env := &environment{lookup: lookup}
	if c.URL == "" {
		env.ignore("MLFLOW_TRACKING_URI", "to log to MLflow, pass --mlflow URL or set MP_MLFLOW")
		return env.warnings
	}

	c.Auth = Auth{
		Username: env.get("MLFLOW_TRACKING_USERNAME"),
		Password: env.get("MLFLOW_TRACKING_PASSWORD"),
		Token:    env.get("MLFLOW_TRACKING_TOKEN"),
	}
	if home := env.get("HOME"); home != "" {
		c.Auth.File = filepath.Join(home, ".mlflow", "credentials")
	}
	c.Connection = env.readConnection()

	if experiment := cmp.Or(c.Experiment, DefaultExperiment); env.get("MLFLOW_EXPERIMENT_NAME") != experiment {
		env.ignore("MLFLOW_EXPERIMENT_NAME", fmt.Sprintf("the experiment is %q; choose another with --mlflow-experiment", experiment))
	}
	if env.getBool("MLFLOW_TRACKING_AWS_SIGV4", false) {
		env.ignore("MLFLOW_TRACKING_AWS_SIGV4", "pass a proxy that signs the requests as --mlflow")
	}
	for _, v := range listIgnoredVariables() {
		env.ignore(v.name, v.advice)
	}
	return env.warnings
}

func (env *environment) readConnection() Connection {
	c := Connection{
		Workspace:   strings.TrimSpace(env.get("MLFLOW_WORKSPACE")),
		ServerCerts: env.get("MLFLOW_TRACKING_SERVER_CERT_PATH"),
		ExtraCerts:  cmp.Or(env.get("REQUESTS_CA_BUNDLE"), env.get("CURL_CA_BUNDLE")),
		ClientCert:  env.get("MLFLOW_TRACKING_CLIENT_CERT_PATH"),
		InsecureTLS: env.getBool("MLFLOW_TRACKING_INSECURE_TLS", false),
		NoRedirects: !env.getBool("MLFLOW_ALLOW_HTTP_REDIRECTS", true),
	}
	if c.InsecureTLS && c.ServerCerts != "" {
		c.InsecureTLS = false
		env.ignore("MLFLOW_TRACKING_INSECURE_TLS", "MLFLOW_TRACKING_SERVER_CERT_PATH is set too")
	}

	seconds, err := strconv.ParseInt(strings.TrimSpace(env.get("MLFLOW_HTTP_REQUEST_TIMEOUT")), 10, 32)
	if err == nil && seconds > 0 {
		c.Timeout = time.Duration(seconds) * time.Second
	} else {
		env.ignore("MLFLOW_HTTP_REQUEST_TIMEOUT", "expected a positive number of seconds")
	}
	return c
}

func (env *environment) get(name string) string {
	value, _ := env.lookup(name)
	return strings.TrimRight(value, "\r\n") // a mounted secret may end in a newline
}

func (env *environment) getBool(name string, fallback bool) bool {
	switch strings.ToLower(env.get(name)) {
	case "true", "1":
		return true
	case "false", "0":
		return false
	}
	env.ignore(name, "expected true, false, 1 or 0")
	return fallback
}

// ignore adds a warning if the variable is set. It omits the value, which may be a credential.
func (env *environment) ignore(name, advice string) {
	if env.get(name) != "" {
		env.warnings = append(env.warnings, name+" is ignored: "+advice)
	}
}
