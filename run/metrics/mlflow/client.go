package mlflow

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"mp/internal/transfer"
)

// ErrRefused is wrapped by the errors that persist until the server or the credentials change.
var ErrRefused = errors.New("refused")

const requestTimeout = 30 * time.Second

// client calls the REST API of one server.
type client struct {
	Config
	name    string // the server's URL without its user and password
	baseURL *url.URL
	http    *http.Client
}

func newClient(c Config, u *url.URL) *client {
	public := *u
	public.User = nil
	return &client{Config: c, name: public.String(), baseURL: u, http: &http.Client{Timeout: requestTimeout}}
}

// apiError is an error response from the server.
type apiError struct {
	Code    string `json:"error_code"`
	Message string `json:"message"`
	status  int
}

func (f *apiError) Error() string {
	if f.Message == "" {
		return "HTTP status " + strconv.Itoa(f.status) + " " + http.StatusText(f.status)
	}
	return f.Message
}

// post calls a POST endpoint of the REST API; see call.
func (c *client) post(ctx context.Context, endpoint string, request, response any) error {
	return c.call(ctx, http.MethodPost, endpoint, "", request, response)
}

// call sends a JSON request to an endpoint of the REST API and decodes the response. Errors wrap
// ErrRefused unless they are transient, and wrap an *apiError if the server responded with one.
func (c *client) call(ctx context.Context, method, endpoint, query string, request, response any) error {
	var text []byte // gateways reject a GET with a body
	if request != nil {
		var err error
		if text, err = json.Marshal(request); err != nil {
			return fmt.Errorf("%w: %w", ErrRefused, err)
		}
	}
	address := c.baseURL.JoinPath("api/2.0/mlflow", endpoint)
	address.User, address.RawQuery = nil, query
	r, err := http.NewRequestWithContext(ctx, method, address.String(), bytes.NewReader(text))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	if request != nil {
		r.Header.Set("Content-Type", "application/json")
	}
	advice := c.Auth.authorize(r, c.baseURL.User)
	resp, err := c.http.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 16<<20))
	if err != nil {
		return err
	}
	if resp.StatusCode == http.StatusOK {
		transfer.ReportProgress(ctx)
		if err := json.Unmarshal(body, response); err != nil {
			return fmt.Errorf("%w: the response is not from an MLflow server: %w", ErrRefused, err)
		}
		return nil
	}
	apiErr := &apiError{status: resp.StatusCode}
	_ = json.Unmarshal(body, apiErr) // the body may be an HTML page
	if resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode == http.StatusRequestTimeout || resp.StatusCode >= 500 {
		return apiErr
	}
	if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden {
		return fmt.Errorf("%w: %w; %s", ErrRefused, apiErr, advice)
	}
	return fmt.Errorf("%w: %w", ErrRefused, apiErr)
}

// errorCode returns the MLflow error code in err, or "".
func errorCode(err error) string {
	if f, ok := errors.AsType[*apiError](err); ok {
		return f.Code
	}
	return ""
}

// getOrCreateExperiment returns the ID of the configured experiment, which it creates if needed.
func (c *client) getOrCreateExperiment(ctx context.Context) (id string, err error) {
	for range 2 { // another process may create it concurrently
		var found struct {
			Experiment struct {
				ID    string `json:"experiment_id"`
				Stage string `json:"lifecycle_stage"`
			} `json:"experiment"`
		}
		query := url.Values{"experiment_name": {c.Experiment}}.Encode()
		err = c.call(ctx, http.MethodGet, "experiments/get-by-name", query, nil, &found)
		switch {
		case err == nil && found.Experiment.Stage == "deleted":
			return "", fmt.Errorf("%w: experiment %q was deleted on the server; restore it or choose another name", ErrRefused, c.Experiment)
		case err == nil:
			return found.Experiment.ID, nil
		case errorCode(err) != "RESOURCE_DOES_NOT_EXIST":
			return "", err
		}
		var created struct {
			ID string `json:"experiment_id"`
		}
		if err = c.post(ctx, "experiments/create", map[string]any{"name": c.Experiment}, &created); err == nil {
			return created.ID, nil
		}
		if errorCode(err) != "RESOURCE_ALREADY_EXISTS" {
			return "", err
		}
	}
	return "", err
}
