package mlflow

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// readVariables returns the configuration for a server and variables of the form "NAME=VALUE NAME=VALUE".
func readVariables(url, variables string) (c Config, warnings []string) {
	values := map[string]string{}
	for variable := range strings.FieldsSeq(variables) {
		name, value, _ := strings.Cut(variable, "=")
		values[name] = value
	}
	c = Config{URL: url, Experiment: "mp"}
	warnings = c.ReadEnvironment(func(name string) (string, bool) {
		value, ok := values[name]
		return value, ok
	})
	return c, warnings
}

// wantSync exports a run with the variables, and expects an error that contains want, or for "" none.
func wantSync(t *testing.T, url, variables, want string) {
	t.Helper()
	c, _ := readVariables(url, variables)
	c.Dir = logEvents(t, runEvents("1", 1))
	err := newExporter(t, c).Sync(t.Context(), End{})
	if want == "" && err != nil {
		t.Errorf("%s: %v", variables, err)
	}
	if !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s: got %v, want %q", variables, err, want)
	}
}

func TestIgnoredVariablesAreReported(t *testing.T) {
	for _, test := range []struct{ url, variables, want string }{
		{"", "MLFLOW_TRACKING_URI=http://a MLFLOW_RUN_ID=1", "MLFLOW_TRACKING_URI"},
		{"http://b", "MLFLOW_TRACKING_URI=http://a MLFLOW_EXPERIMENT_NAME=mp MLFLOW_TRACKING_AWS_SIGV4=False", ""},
		{"http://b", "MLFLOW_EXPERIMENT_NAME=other MLFLOW_TRACKING_AUTH=kubernetes", "MLFLOW_EXPERIMENT_NAME MLFLOW_TRACKING_AUTH"},
		{"http://b", "MLFLOW_TRACKING_AWS_SIGV4=1", "MLFLOW_TRACKING_AWS_SIGV4"},
		{"http://b", "MLFLOW_TRACKING_INSECURE_TLS=yes MLFLOW_HTTP_REQUEST_TIMEOUT=1m", "MLFLOW_TRACKING_INSECURE_TLS MLFLOW_HTTP_REQUEST_TIMEOUT"},
		{"http://b", "MLFLOW_TRACKING_INSECURE_TLS=1 MLFLOW_TRACKING_SERVER_CERT_PATH=ca", "MLFLOW_TRACKING_INSECURE_TLS"},
	} {
		_, warnings := readVariables(test.url, test.variables)
		var names []string
		for _, warning := range warnings {
			names = append(names, strings.Fields(warning)[0])
		}
		if got := strings.Join(names, " "); got != test.want {
			t.Errorf("%s: got %q, want warnings of %q", test.variables, warnings, test.want)
		}
	}
}

func TestVariablesOfRequestsApply(t *testing.T) {
	fake := &fakeServer{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		path, hasMoved := strings.CutPrefix(r.URL.RequestURI(), "/old")
		switch {
		case hasMoved:
			http.Redirect(w, r, path, http.StatusTemporaryRedirect)
		case r.Header.Get("X-MLFLOW-WORKSPACE") == "team", user+":"+password == "me:sesame":
			fake.ServeHTTP(w, r)
		default:
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	defer server.Close()
	home := t.TempDir()
	writeTestFile(t, filepath.Join(home, ".mlflow", "credentials"), "[mlflow]\nmlflow_tracking_password = sesame\n")

	wantSync(t, server.URL, "", "403")
	wantSync(t, server.URL, "MLFLOW_TRACKING_USERNAME=me HOME="+home, "")
	wantSync(t, server.URL+"/old", "MLFLOW_WORKSPACE=team", "")
	wantSync(t, server.URL+"/old", "MLFLOW_WORKSPACE=team MLFLOW_ALLOW_HTTP_REDIRECTS=false", "307")
	if c, _ := readVariables(server.URL, "MLFLOW_HTTP_REQUEST_TIMEOUT=120"); c.Connection.Timeout.Seconds() != 120 {
		t.Errorf("got a timeout of %s, want 120 s", c.Connection.Timeout)
	}
}

func TestVariablesOfTLSApply(t *testing.T) {
	server := httptest.NewUnstartedServer(&fakeServer{})
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	server.StartTLS()
	defer server.Close()

	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	certificate := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	t.Chdir(t.TempDir())
	writeTestFile(t, "certs/ca.pem", certificate)
	writeTestFile(t, "client.pem", certificate+string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))

	const client = "MLFLOW_TRACKING_CLIENT_CERT_PATH=client.pem "
	for variables, want := range map[string]string{
		client: "for a private CA",
		client + "MLFLOW_TRACKING_SERVER_CERT_PATH=certs/ca.pem": "",
		client + "MLFLOW_TRACKING_SERVER_CERT_PATH=certs":        "",
		client + "MLFLOW_TRACKING_SERVER_CERT_PATH=missing":      "MLFLOW_TRACKING_SERVER_CERT_PATH: ",
		client + "REQUESTS_CA_BUNDLE=certs/ca.pem":               "",
		client + "MLFLOW_TRACKING_INSECURE_TLS=True":             "",
		"MLFLOW_TRACKING_CLIENT_CERT_PATH=certs/ca.pem":          "a certificate and its key",
	} {
		wantSync(t, server.URL, variables, want)
	}
}

func TestRefusalHasTheServersReason(t *testing.T) {
	for body, want := range map[string]string{
		"Invalid Host header - possible DNS rebinding attack detected":               "detected; add 127.0.0.1:",
		"<html><head><title>x</title></head><body><h1>VPN\n only</h1></body></html>": "Forbidden: VPN only;",
		`{"detail": "no seat"}`:   "no seat",
		strings.Repeat("a", 1000): ": " + strings.Repeat("a", 300) + ";",
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, http.StatusForbidden) }))
		wantSync(t, server.URL, "", want)
		server.Close()
	}
}

func TestForbiddenNamesTheExperiment(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	defer server.Close()
	for experiment, want := range map[string]string{"": `(by default "mp")`, "team": `experiment "team"`} {
		e, err := New(Config{URL: server.URL, Experiment: experiment})
		if err != nil {
			t.Fatal(err)
		}
		want += ", choose another with --mlflow-experiment"
		if err := e.Sync(t.Context(), End{}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func writeTestFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
