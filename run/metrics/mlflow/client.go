package mlflow

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"mp/internal/transfer"
)

// client calls the REST API of one server.
type client struct {
	Config
	name    string // the server's URL without its user and password
	baseURL *url.URL
	http    *http.Client // set by connect
}

func newClient(c Config, u *url.URL) *client {
	public := *u
	public.User = nil
	return &client{Config: c, name: public.String(), baseURL: u}
}

// connect prepares the requests. It reads the certificates again, which may have been renewed.
func (c *client) connect() error {
	next, err := c.Connection.newHTTPClient(c.baseURL.Scheme == "https")
	if err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	c.http = next
	return nil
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
	address.User = nil
	address.RawQuery = query
	r, err := http.NewRequestWithContext(ctx, method, address.String(), bytes.NewReader(text))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	if request != nil {
		r.Header.Set("Content-Type", "application/json")
	}
	if c.Connection.Workspace != "" {
		r.Header.Set("X-MLFLOW-WORKSPACE", c.Connection.Workspace)
	}
	advice := c.Auth.authorize(r, c.baseURL.User)

	resp, err := c.http.Do(r)
	if _, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err); isUntrusted {
		return fmt.Errorf("%w; for a private CA, set MLFLOW_TRACKING_SERVER_CERT_PATH", err)
	}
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
	return c.classify(parseAPIError(resp.StatusCode, body), advice)
}

// experiments are those that may have the run.
type experiments struct {
	ids       []string
	preferred string // ID of the configured or default one; empty if it does not exist yet
}

// listExperiments returns the configured experiment, or without one all that the user can read.
func (c *client) listExperiments(ctx context.Context) (experiments, error) {
	if c.Experiment == "" {
		all, err := c.searchExperiments(ctx)
		if !errors.Is(err, ErrRefused) { // an old server or a gateway may refuse only the search
			return all, err
		}
	}
	id, err := c.getOrCreateExperiment(ctx)
	return experiments{ids: []string{id}, preferred: id}, err
}

func (c *client) searchExperiments(ctx context.Context) (all experiments, err error) {
	search := map[string]any{"max_results": 1000}
	for {
		var page struct {
			Experiments []struct {
				ID   string `json:"experiment_id"`
				Name string `json:"name"`
			} `json:"experiments"`
			Next string `json:"next_page_token"`
		}
		if err := c.post(ctx, "experiments/search", search, &page); err != nil {
			return experiments{}, err
		}

		for _, e := range page.Experiments {
			all.ids = append(all.ids, e.ID)
			if e.Name == DefaultExperiment {
				all.preferred = e.ID
			}
		}
		if page.Next == "" {
			return all, nil
		}
		search["page_token"] = page.Next
	}
}

// getOrCreateExperiment returns the ID of the configured or default experiment, which it creates if needed.
func (c *client) getOrCreateExperiment(ctx context.Context) (id string, err error) {
	name := cmp.Or(c.Experiment, DefaultExperiment)
	for range 2 { // another process may create it concurrently
		var found struct {
			Experiment struct {
				ID    string `json:"experiment_id"`
				Stage string `json:"lifecycle_stage"`
			} `json:"experiment"`
		}
		query := url.Values{"experiment_name": {name}}.Encode()
		err = c.call(ctx, http.MethodGet, "experiments/get-by-name", query, nil, &found)
		switch {
		case err == nil && found.Experiment.Stage == "deleted":
			return "", fmt.Errorf("%w: experiment %q was deleted on the server; restore it or choose another name", ErrRefused, name)
		case err == nil:
			return found.Experiment.ID, nil
		case errorCode(err) != "RESOURCE_DOES_NOT_EXIST":
			return "", err
		}

		var created struct {
			ID string `json:"experiment_id"`
		}
		if err = c.post(ctx, "experiments/create", map[string]any{"name": name}, &created); err == nil {
			return created.ID, nil
		}
		if errorCode(err) != "RESOURCE_ALREADY_EXISTS" {
			return "", err
		}
	}
	return "", err
}
