package mlflow

import (
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"net/http"
	"regexp"
	"strings"

	"mp/internal/plain"
)

// ErrRefused is wrapped by the errors that persist until the server or the credentials change.
var ErrRefused = errors.New("refused")

// markup matches what an HTML page does not display.
var markup = regexp.MustCompile(`(?is)<head\b.*?</head>|<style\b.*?</style>|<script\b.*?</script>|<[^>]*>`)

// apiError is an error response from the server.
type apiError struct {
	Code    string `json:"error_code"`
	Message string `json:"message"`
	status  int
}

// parseAPIError reads MLflow's JSON, or else the text or page with which its middleware or a proxy responds.
func parseAPIError(status int, body []byte) *apiError {
	e := &apiError{status: status}
	if err := json.Unmarshal(body, e); err != nil || e.Message == "" {
		e.Message = html.UnescapeString(markup.ReplaceAllString(string(body), " "))
	}
	e.Message = plain.Sanitize(fmt.Sprintf("%.300s", strings.Join(strings.Fields(e.Message), " ")))
	return e
}

func (e *apiError) Error() string {
	status := fmt.Sprintf("HTTP status %d %s", e.status, http.StatusText(e.status))
	if e.Message == "" {
		return status
	}
	return status + ": " + e.Message
}

// classify wraps ErrRefused around an error that is not transient, and adds its remedy.
func (c *client) classify(e *apiError, credentialsAdvice string) error {
	switch {
	case e.status == http.StatusTooManyRequests, e.status == http.StatusRequestTimeout, e.status >= 500:
		return e
	case strings.Contains(e.Message, "Invalid Host header"):
		return fmt.Errorf("%w: %w; add %s to --allowed-hosts of `mlflow server`", ErrRefused, e, c.baseURL.Host)
	case e.status == http.StatusForbidden: // valid credentials may lack a permission
		return fmt.Errorf("%w: %w; get permission to edit %s, choose another with --mlflow-experiment, or %s",
			ErrRefused, e, c.describeExperiment(), credentialsAdvice)
	case e.status == http.StatusUnauthorized:
		return fmt.Errorf("%w: %w; %s", ErrRefused, e, credentialsAdvice)
	}
	return fmt.Errorf("%w: %w", ErrRefused, e)
}

func (c *client) describeExperiment() string {
	if c.Experiment == "" { // a run that was logged before stays in its own
		return fmt.Sprintf("the run's experiment (by default %q)", DefaultExperiment)
	}
	return fmt.Sprintf("the experiment %q", c.Experiment)
}

// errorCode returns the MLflow error code in err, or "".
func errorCode(err error) string {
	if e, ok := errors.AsType[*apiError](err); ok {
		return e.Code
	}
	return ""
}
