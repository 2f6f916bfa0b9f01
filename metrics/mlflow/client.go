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

// errRefused is wrapped by what asking again does not change.
var errRefused = errors.New("refused")

// Tags of a run.
const (
	nameTag = "mp.run"  // by which it is found again
	toldTag = "mp.told" // time of the newest metric that the server has, ms
)

// client speaks with one server about one run. It is for one goroutine.
type client struct {
	Config
	name  string // of the server, without a password
	at    *url.URL
	run   string // its ID there; empty: not known yet
	since int64  // see toldTag: what an earlier process has sent
	told  int64  // likewise, of all that was sent
	known bool   // the server has the settings
}

func newClient(c Config, u *url.URL) *client {
	return &client{Config: c, name: u.Redacted(), at: u}
}

// failure is an answer that says why not.
type failure struct {
	Code    string `json:"error_code"`
	Message string `json:"message"`
	status  int
}

func (f *failure) Error() string {
	if f.Message == "" {
		return "HTTP status " + strconv.Itoa(f.status) + " " + http.StatusText(f.status)
	}
	return f.Message
}

// ask calls a function of the interface. Failures that pass are errors as they are, the others wrap errRefused and a *failure.
func (c *client) ask(ctx context.Context, function string, question, answer any) error {
	return c.call(ctx, http.MethodPost, function, "", question, answer)
}

func (c *client) call(ctx context.Context, method, function, query string, question, answer any) error {
	var text []byte // gateways reject a GET with a body
	if question != nil {
		var err error
		if text, err = json.Marshal(question); err != nil {
			return fmt.Errorf("%w: %w", errRefused, err)
		}
	}
	address := c.at.JoinPath("api/2.0/mlflow", function)
	address.User, address.RawQuery = nil, query
	r, err := http.NewRequestWithContext(ctx, method, address.String(), bytes.NewReader(text))
	if err != nil {
		return fmt.Errorf("%w: %w", errRefused, err)
	}
	if question != nil {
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
		if err := json.Unmarshal(body, answer); err != nil {
			return fmt.Errorf("%w: the response is not from an MLflow server: %w", errRefused, err)
		}
		return nil
	}
	f := &failure{status: resp.StatusCode}
	_ = json.Unmarshal(body, f) // some answers are pages
	if resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode == http.StatusRequestTimeout || resp.StatusCode >= 500 {
		return f
	}
	if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden {
		return fmt.Errorf("%w: %w; %s", errRefused, f, advice)
	}
	return fmt.Errorf("%w: %w", errRefused, f)
}

// authorize adds the credentials to a request, and returns the advice in case they are rejected.
func (c *client) authorize(r *http.Request) (advice string) {
	switch a := c.Auth; {
	case c.at.User != nil:
		password, _ := c.at.User.Password()
		r.SetBasicAuth(c.at.User.Username(), password)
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

// code is the kind of a refusal.
func code(err error) string {
	if f, ok := errors.AsType[*failure](err); ok {
		return f.Code
	}
	return ""
}

// experiment finds or makes the experiment.
func (c *client) experiment(ctx context.Context) (id string, err error) {
	for range 2 { // another process may make it at the same moment
		var found struct {
			Experiment struct {
				ID    string `json:"experiment_id"`
				Stage string `json:"lifecycle_stage"`
			} `json:"experiment"`
		}
		err = c.call(ctx, http.MethodGet, "experiments/get-by-name", url.Values{"experiment_name": {c.Experiment}}.Encode(), nil, &found)
		switch {
		case err == nil && found.Experiment.Stage == "deleted":
			return "", fmt.Errorf("%w: experiment %q was deleted on the server; restore it or choose another name", errRefused, c.Experiment)
		case err == nil:
			return found.Experiment.ID, nil
		case code(err) != "RESOURCE_DOES_NOT_EXIST":
			return "", err
		}
		var made struct {
			ID string `json:"experiment_id"`
		}
		if err = c.ask(ctx, "experiments/create", map[string]any{"name": c.Experiment}, &made); err == nil {
			return made.ID, nil
		}
		if code(err) != "RESOURCE_ALREADY_EXISTS" {
			return "", err
		}
	}
	return "", err
}

// open finds the run that an earlier process began, or begins it.
func (c *client) open(ctx context.Context, began time.Time) error {
	experiment, err := c.experiment(ctx)
	if err != nil {
		return err
	}
	type info struct {
		Info struct {
			ID string `json:"run_id"`
		} `json:"info"`
		Data struct {
			Tags []pair `json:"tags"`
		} `json:"data"`
	}
	var found struct {
		Runs []info `json:"runs"`
	}
	filter := fmt.Sprintf("tags.`%s` = '%s'", nameTag, strings.ReplaceAll(c.Run, "'", "_"))
	if err := c.ask(ctx, "runs/search", map[string]any{"experiment_ids": []string{experiment}, "filter": filter, "max_results": 1}, &found); err != nil {
		return err
	}
	if len(found.Runs) > 0 {
		c.run, c.known = found.Runs[0].Info.ID, true
		for _, t := range found.Runs[0].Data.Tags {
			if t.Key == toldTag {
				c.since, _ = strconv.ParseInt(t.Value, 10, 64) // what cannot be read is sent again
			}
		}
		return c.ask(ctx, "runs/update", map[string]any{"run_id": c.run, "status": "RUNNING"}, &struct{}{})
	}
	if began.IsZero() {
		began = time.Now()
	}
	var made struct {
		Run info `json:"run"`
	}
	err = c.ask(ctx, "runs/create", map[string]any{
		"experiment_id": experiment, "run_name": c.Run, "start_time": began.UnixMilli(), "tags": []pair{{nameTag, strings.ReplaceAll(c.Run, "'", "_")}, {"mlflow.source.name", "mp"}},
	}, &made)
	c.run = made.Run.Info.ID
	return err
}

// send brings a batch to the server. It may be sent again: the server keeps equal points once.
func (c *client) send(ctx context.Context, b batch) error {
	if len(b.params) == 0 && len(b.metrics) == 0 {
		return nil
	}
	if c.run == "" {
		if err := c.open(ctx, b.began); err != nil {
			return err
		}
	}
	if c.known { // settings never change there
		b.params = nil
	}
	var fresh []metric
	for _, m := range b.metrics {
		if m.Timestamp > c.since {
			fresh = append(fresh, m)
		}
	}
	b.metrics = fresh
	for _, part := range b.requests() {
		for _, m := range part.metrics {
			c.told = max(c.told, m.Timestamp)
		}
		question := map[string]any{"run_id": c.run, "tags": []pair{{toldTag, strconv.FormatInt(c.told, 10)}}}
		if len(part.params) > 0 { // the server fails at a list that is null
			question["params"] = part.params
		}
		if len(part.metrics) > 0 {
			question["metrics"] = part.metrics
		}
		if err := c.ask(ctx, "runs/log-batch", question, &struct{}{}); err != nil {
			return err
		}
		c.known = c.known || len(part.params) > 0
	}
	return nil
}

// end says how the run ended.
func (c *client) end(ctx context.Context, status string) error {
	if c.run == "" {
		return nil
	}
	return c.ask(ctx, "runs/update", map[string]any{"run_id": c.run, "status": status, "end_time": time.Now().UnixMilli()}, &struct{}{})
}
