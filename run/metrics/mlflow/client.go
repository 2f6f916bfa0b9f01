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
	"strings"
	"time"
)

// errPermanent is wrapped by errors that a retry cannot fix.
var errPermanent = errors.New("refused")

// Tags that mp sets on an MLflow run.
const (
	nameTag     = "mp.run"  // identifies the run when another process resumes it
	lastSentTag = "mp.told" // timestamp of the newest metric on the server, in milliseconds
)

// client logs one run to one MLflow server. It is not safe for concurrent use.
type client struct {
	Config             // the server, the experiment, the run's name and the credentials
	name        string // the server's URL without its password
	baseURL     *url.URL
	runID       string // MLflow's run ID; empty until openRun
	resumeAfter int64  // value of lastSentTag left by an earlier process
	lastSent    int64  // timestamp of the newest metric that this process has sent
	paramsSent  bool   // the server has the parameters
}

func newClient(c Config, u *url.URL) *client {
	return &client{Config: c, name: u.Redacted(), baseURL: u}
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
// errPermanent unless they are transient, and wrap an *apiError if the server responded with one.
func (c *client) call(ctx context.Context, method, endpoint, query string, request, response any) error {
	var text []byte // gateways reject a GET with a body
	if request != nil {
		var err error
		if text, err = json.Marshal(request); err != nil {
			return fmt.Errorf("%w: %w", errPermanent, err)
		}
	}
	address := c.baseURL.JoinPath("api/2.0/mlflow", endpoint)
	address.User, address.RawQuery = nil, query
	r, err := http.NewRequestWithContext(ctx, method, address.String(), bytes.NewReader(text))
	if err != nil {
		return fmt.Errorf("%w: %w", errPermanent, err)
	}
	if request != nil {
		r.Header.Set("Content-Type", "application/json")
	}
	advice := c.authorize(r)
	resp, err := c.Client.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 16<<20))
	if err != nil {
		return err
	}
	if resp.StatusCode == http.StatusOK {
		if err := json.Unmarshal(body, response); err != nil {
			return fmt.Errorf("%w: the response is not from an MLflow server: %w", errPermanent, err)
		}
		return nil
	}
	apiErr := &apiError{status: resp.StatusCode}
	_ = json.Unmarshal(body, apiErr) // the body may be an HTML page
	if resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode == http.StatusRequestTimeout || resp.StatusCode >= 500 {
		return apiErr
	}
	if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden {
		return fmt.Errorf("%w: %w; %s", errPermanent, apiErr, advice)
	}
	return fmt.Errorf("%w: %w", errPermanent, apiErr)
}

// authorize adds the credentials to a request, and returns the advice in case they are rejected.
func (c *client) authorize(r *http.Request) (advice string) {
	switch a := c.Auth; {
	case c.baseURL.User != nil:
		password, _ := c.baseURL.User.Password()
		r.SetBasicAuth(c.baseURL.User.Username(), password)
		return "check the user name and password in the URL"
	case a.Username != "" && a.Password != "":
		r.SetBasicAuth(a.Username, a.Password)
		return "check MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD"
	case a.Token != "":
		r.Header.Set("Authorization", "Bearer "+a.Token)
		return "check MLFLOW_TRACKING_TOKEN"
	}
	return "set MLFLOW_TRACKING_TOKEN, or both MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD"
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
			return "", fmt.Errorf("%w: experiment %q was deleted on the server; restore it or choose another name", errPermanent, c.Experiment)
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

// openRun resumes the MLflow run that an earlier process created, or creates one.
func (c *client) openRun(ctx context.Context, startTime time.Time) error {
	experiment, err := c.getOrCreateExperiment(ctx)
	if err != nil {
		return err
	}
	type info struct {
		Info struct {
			ID string `json:"run_id"`
		} `json:"info"`
		Data struct {
			Tags []keyValue `json:"tags"`
		} `json:"data"`
	}
	var found struct {
		Runs []info `json:"runs"`
	}
	filter := fmt.Sprintf("tags.`%s` = '%s'", nameTag, strings.ReplaceAll(c.Run, "'", "_"))
	search := map[string]any{"experiment_ids": []string{experiment}, "filter": filter, "max_results": 1}
	if err := c.post(ctx, "runs/search", search, &found); err != nil {
		return err
	}
	if len(found.Runs) > 0 {
		c.runID, c.paramsSent = found.Runs[0].Info.ID, true
		for _, t := range found.Runs[0].Data.Tags {
			if t.Key == lastSentTag {
				c.resumeAfter, _ = strconv.ParseInt(t.Value, 10, 64) // if the tag is invalid, everything is sent again
			}
		}
		return c.post(ctx, "runs/update", map[string]any{"run_id": c.runID, "status": "RUNNING"}, &struct{}{})
	}
	if startTime.IsZero() {
		startTime = time.Now()
	}
	var created struct {
		Run info `json:"run"`
	}
	err = c.post(ctx, "runs/create", map[string]any{
		"experiment_id": experiment, "run_name": c.Run, "start_time": startTime.UnixMilli(),
		"tags": []keyValue{{nameTag, strings.ReplaceAll(c.Run, "'", "_")}, {"mlflow.source.name", "mp"}},
	}, &created)
	c.runID = created.Run.Info.ID
	return err
}

// send logs a batch. It is safe to retry, because the server deduplicates equal data points. It opens the run on
// first use, and skips the metrics that an earlier process has sent.
func (c *client) send(ctx context.Context, b batch) error {
	if len(b.params) == 0 && len(b.metrics) == 0 {
		return nil
	}
	if c.runID == "" {
		if err := c.openRun(ctx, b.startTime); err != nil {
			return err
		}
	}
	if c.paramsSent { // MLflow parameters are immutable
		b.params = nil
	}
	var unsent []metric
	for _, m := range b.metrics {
		if m.Timestamp > c.resumeAfter {
			unsent = append(unsent, m)
		}
	}
	b.metrics = unsent
	for _, part := range b.split() {
		for _, m := range part.metrics {
			c.lastSent = max(c.lastSent, m.Timestamp)
		}
		request := map[string]any{"run_id": c.runID, "tags": []keyValue{{lastSentTag, strconv.FormatInt(c.lastSent, 10)}}}
		if len(part.params) > 0 { // the server rejects a null list
			request["params"] = part.params
		}
		if len(part.metrics) > 0 {
			request["metrics"] = part.metrics
		}
		if err := c.post(ctx, "runs/log-batch", request, &struct{}{}); err != nil {
			return err
		}
		c.paramsSent = c.paramsSent || len(part.params) > 0
	}
	return nil
}

// finishRun sets the final status and the end time of the MLflow run, if one has been opened.
func (c *client) finishRun(ctx context.Context, status string) error {
	if c.runID == "" {
		return nil
	}
	return c.post(ctx, "runs/update", map[string]any{"run_id": c.runID, "status": status, "end_time": time.Now().UnixMilli()}, &struct{}{})
}
