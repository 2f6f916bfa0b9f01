package sequences

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// tracker is a mock of an MLflow server with one experiment. It is safe for concurrent use.
type tracker struct {
	*httptest.Server

	mu     sync.Mutex
	outage faultKind
	runs   []*trackedRun // by ID
}

type trackedRun struct {
	id, name, status string
	tags             map[string]string
	params           []keyValue
	losses           map[int]float64          // of the validations, by update
	latest           map[string]trackedMetric // by key
}

type trackedMetric struct {
	Key       string `json:"key"`
	Value     any    `json:"value"` // a number, or "NaN"
	Step      int    `json:"step"`
	Timestamp int64  `json:"timestamp"`
}

type keyValue struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

// trackerRequest has the fields of all requests.
type trackerRequest struct {
	RunID          int    `json:"run_id,string"`
	RunName        string `json:"run_name"`
	Status, Filter string
	Params, Tags   []keyValue
	Metrics        []trackedMetric
}

type jsonObject = map[string]any

func newTracker(t *testing.T) *tracker {
	m := &tracker{}
	m.Server = httptest.NewServer(m)
	t.Cleanup(m.Close)
	return m
}

func (m *tracker) setOutage(kind faultKind) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.outage = kind
}

func (m *tracker) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var request trackerRequest
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil && r.Method != http.MethodGet {
		w.WriteHeader(http.StatusBadRequest)
		return
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	switch m.outage {
	case accessDenied:
		w.WriteHeader(http.StatusUnauthorized)
		return
	case unavailable:
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}

	endpoint := strings.TrimPrefix(r.URL.Path, "/api/2.0/mlflow/")
	addsData := endpoint == "runs/create" || endpoint == "runs/log-batch"
	switch reply := m.handle(endpoint, request); {
	case reply == nil:
		w.WriteHeader(http.StatusNotFound)
	case addsData && m.outage == replyLost:
		w.WriteHeader(http.StatusGatewayTimeout)
	default:
		_ = json.NewEncoder(w).Encode(reply) // the client may have been killed
	}
}

// handle returns nil for an unknown endpoint.
func (m *tracker) handle(endpoint string, request trackerRequest) jsonObject {
	switch endpoint {
	case "experiments/get-by-name":
		return jsonObject{"experiment": jsonObject{"experiment_id": "1"}}
	case "runs/search":
		var found []jsonObject
		for _, run := range m.runs {
			if run.matches(request.Filter) {
				found = append(found, run.describe())
			}
		}
		return jsonObject{"runs": found}
	case "runs/create":
		run := &trackedRun{id: strconv.Itoa(len(m.runs)), name: request.RunName, status: "RUNNING", tags: map[string]string{}, losses: map[int]float64{}}
		run.latest = map[string]trackedMetric{}
		run.update(request)
		m.runs = append(m.runs, run)
		return jsonObject{"run": run.describe()}
	case "runs/log-batch", "runs/update":
		m.runs[request.RunID].update(request)
		return jsonObject{}
	}
	return nil
}

var tagCondition = regexp.MustCompile("tags.`(.*?)` = '(.*?)'")

func (r *trackedRun) matches(filter string) bool {
	isViolated := func(condition []string) bool { return r.tags[condition[1]] != condition[2] }
	return !slices.ContainsFunc(tagCondition.FindAllStringSubmatch(filter, -1), isViolated)
}

func (r *trackedRun) describe() jsonObject {
	var tags []keyValue
	for key, value := range r.tags {
		tags = append(tags, keyValue{Key: key, Value: value})
	}
	data := jsonObject{"tags": tags, "params": r.params, "metrics": slices.Collect(maps.Values(r.latest))}
	return jsonObject{"info": jsonObject{"run_id": r.id, "status": r.status}, "data": data}
}

func (r *trackedRun) update(request trackerRequest) {
	if request.Status != "" {
		r.status = request.Status
	}
	r.params = append(r.params, request.Params...)
	for _, tag := range request.Tags {
		r.tags[tag.Key] = tag.Value
	}
	for _, point := range request.Metrics {
		earlier := r.latest[point.Key]
		if cmp.Or(cmp.Compare(point.Step, earlier.Step), cmp.Compare(point.Timestamp, earlier.Timestamp)) >= 0 {
			r.latest[point.Key] = point
		}
		if loss, isNumber := point.Value.(float64); isNumber && point.Key == "val/loss" {
			r.losses[point.Step] = loss
		}
	}
}

// checkRun checks that exactly one run has this name, and that it is complete.
func (m *tracker) checkRun(name, status string, losses map[int]float64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	runs := slices.DeleteFunc(slices.Clone(m.runs), func(r *trackedRun) bool { return r.name != name })
	switch {
	case len(runs) != 1:
		return fmt.Errorf("MLflow has %d runs named %s", len(runs), name)
	case runs[0].status != status:
		return fmt.Errorf("in MLflow, %s is %s, want %s", name, runs[0].status, status)
	case len(runs[0].params) == 0:
		return fmt.Errorf("in MLflow, %s has no parameters", name)
	case !maps.Equal(runs[0].losses, losses):
		return fmt.Errorf("in MLflow, %s has the losses %v, want %v", name, runs[0].losses, losses)
	}
	return nil
}

// listLatest returns the values that MLflow displays for the runs with this name, without those that are NaN.
func (m *tracker) listLatest(name string) map[string]float64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	values := map[string]float64{}
	for _, run := range m.runs {
		for key, point := range run.latest {
			if value, isNumber := point.Value.(float64); isNumber && run.name == name {
				values[key] = value
			}
		}
	}
	return values
}
