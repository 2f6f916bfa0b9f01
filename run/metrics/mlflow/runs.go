package mlflow

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"mp/internal/lists"
)

// Tags that mp sets on an MLflow run.
const (
	nameTag     = "mp.run"  // the name of the run directory
	uidTag      = "mp.uid"  // identifies the run and its copies; b4f0a12 and earlier releases did not set it
	jobsTag     = "mp.jobs" // the last maxJobs of Config.UIDs, which tell copies apart that were resumed separately
	titleTag    = "mp.name" // the name that mp last gave the run, which a user may have changed since; nameTag if missing
	lastSentTag = "mp.told" // timestamp of the newest metric on the server, in milliseconds
	countTag    = "mp.sent" // number of metrics on the server

	optionTagPrefix = "mp.current." // and an option's name: its value, if it has differed from the parameter
)

const (
	maxJobs              = 100 // keeps jobsTag within a tag's 5,000 bytes
	experimentsPerSearch = 100 // some servers allow no more
)

// remoteRun is a run as the server describes it.
type remoteRun struct {
	Info struct {
		ID         string      `json:"run_id"`
		Experiment string      `json:"experiment_id"`
		StartTime  json.Number `json:"start_time"` // milliseconds; some servers quote it
		Stage      string      `json:"lifecycle_stage"`
	} `json:"info"`
	Data struct {
		Tags    []keyValue     `json:"tags"`
		Params  []keyValue     `json:"params"`
		Metrics []remoteMetric `json:"metrics"` // the latest value of each
	} `json:"data"`
}

// remoteMetric is a metric as the server describes it.
type remoteMetric struct {
	Key       string      `json:"key"`
	Value     number      `json:"value"`
	Timestamp json.Number `json:"timestamp"` // some servers quote it
}

// tag returns the value of a tag, or "".
func (r *remoteRun) tag(key string) string {
	for _, t := range r.Data.Tags {
		if t.Key == key {
			return t.Value
		}
	}
	return ""
}

// lastSent returns the value of lastSentTag, or 0, with which everything is sent again.
func (r *remoteRun) lastSent() int64 {
	timestamp, _ := strconv.ParseInt(r.tag(lastSentTag), 10, 64)
	return timestamp
}

func (r *remoteRun) isDeleted() bool { return r.Info.Stage == "deleted" }

// hasUID reports whether uidTag is a job's. For the directory of an early release, it is the name instead.
func (r *remoteRun) hasUID() bool {
	uid := r.tag(uidTag)
	return uid != "" && removeQuotes(uid) != r.tag(nameTag)
}

// match is a run on the server that the run directory belongs to.
type match struct {
	remoteRun
	isAhead bool // another copy of the directory has continued it
	job     int  // index in Config.UIDs of its newest job, or -1
}

// matchRun returns nil unless r has the run whose complete logs are in b.
func (c *client) matchRun(r remoteRun, b *batch) *match {
	last := r.lastSent()
	if !r.hasUID() { // recognized by its times
		start, _ := r.Info.StartTime.Int64()
		if !slices.Contains(b.starts, start) && !b.hasMetricAt(last) {
			return nil
		}
	} else if !slices.Contains(c.UIDs, r.tag(uidTag)) {
		return nil
	}

	m := &match{remoteRun: r}
	if jobs := strings.Fields(r.tag(jobsTag)); len(jobs) > 0 && r.hasUID() { // a38c6559 and earlier releases did not set it
		m.job = slices.Index(c.UIDs, jobs[len(jobs)-1])
		if m.job < 0 && !slices.Contains(jobs, c.UIDs[len(c.UIDs)-1]) {
			return nil // each has a job that the other lacks
		}
	}

	// A directory that was restored under its name continues the run, even if it has lost the last metrics.
	hasLastSent := last == 0 || b.hasMetricAt(last) || r.tag(nameTag) == c.searchName()
	m.isAhead = m.job < 0 || !hasLastSent
	if m.isAhead && b.hasEventAfter(last) {
		return nil // both copies have been trained further
	}
	return m
}

// searchName returns the value of nameTag.
func (c *client) searchName() string { return removeQuotes(filepath.Base(c.Dir)) }

// removeQuotes replaces what a search filter cannot contain.
func removeQuotes(text string) string { return strings.ReplaceAll(text, "'", "_") }

// findRun returns the server's export of the logs in b, or nil. A run without a UID is found by any name that
// the directory has had.
func (c *client) findRun(ctx context.Context, in experiments, b *batch) (*match, error) {
	filter := func(tag, value string) string { return fmt.Sprintf("tags.`%s` = '%s'", tag, removeQuotes(value)) }
	filters := []string{filter(uidTag, c.UIDs[0]), filter(nameTag, c.searchName())}
	for _, dir := range b.dirs {
		if f := filter(nameTag, dir); !slices.Contains(filters, f) {
			filters = append(filters, f)
		}
	}

	var matches []*match
	for ids := range slices.Chunk(in.ids, experimentsPerSearch) {
		for _, f := range filters {
			runs, err := c.searchRuns(ctx, ids, f)
			if err != nil {
				return nil, err
			}
			matches = append(matches, lists.Map(runs, func(r remoteRun) *match { return c.matchRun(r, b) })...)
		}
	}

	matches = slices.DeleteFunc(matches, func(m *match) bool { return m == nil })
	if len(matches) == 0 {
		return nil, nil
	}
	return slices.MaxFunc(matches, func(x, y *match) int {
		return cmp.Or(
			compareBools(!x.isDeleted(), !y.isDeleted()),
			compareBools(!x.isAhead, !y.isAhead),
			cmp.Compare(x.job, y.job),
			compareBools(x.tag(nameTag) == c.searchName(), y.tag(nameTag) == c.searchName()),
			compareBools(x.Info.Experiment == in.preferred, y.Info.Experiment == in.preferred),
		)
	}), nil
}

// compareBools orders false before true.
func compareBools(x, y bool) int {
	switch {
	case x == y:
		return 0
	case x:
		return 1
	}
	return -1
}

// searchRuns returns the runs that pass a filter, including deleted ones, newest first.
func (c *client) searchRuns(ctx context.Context, experimentIDs []string, filter string) (runs []remoteRun, err error) {
	search := map[string]any{"experiment_ids": experimentIDs, "filter": filter, "run_view_type": "ALL", "max_results": 100}
	for {
		var page struct {
			Runs []remoteRun `json:"runs"`
			Next string      `json:"next_page_token"`
		}
		if err := c.post(ctx, "runs/search", search, &page); err != nil {
			return nil, err
		}

		runs = append(runs, page.Runs...)
		if page.Next == "" {
			return runs, nil
		}
		search["page_token"] = page.Next
	}
}

// listIdentityTags returns the tags by which findRun recognizes the run, other than uidTag, which never changes.
func (c *client) listIdentityTags() []keyValue {
	jobs := c.UIDs[max(0, len(c.UIDs)-maxJobs):]
	return []keyValue{{nameTag, c.searchName()}, {jobsTag, strings.Join(jobs, " ")}}
}

// createRun adds a run for the logs in b. An empty experiment stands for the configured or default one.
func (c *client) createRun(ctx context.Context, experiment string, b *batch) (r remoteRun, err error) {
	if experiment == "" {
		if experiment, err = c.getOrCreateExperiment(ctx); err != nil {
			return remoteRun{}, err
		}
	}
	start := time.Now().UnixMilli()
	if len(b.starts) > 0 {
		start = b.starts[0]
	}

	var created struct {
		Run remoteRun `json:"run"`
	}
	tags := append(c.listIdentityTags(), keyValue{uidTag, c.UIDs[0]}, keyValue{"mlflow.source.name", "mp"})
	err = c.post(ctx, "runs/create", map[string]any{
		"experiment_id": experiment,
		"run_name":      filepath.Base(c.Dir),
		"start_time":    start,
		"tags":          tags,
	}, &created)
	created.Run.Data.Tags = tags
	return created.Run, err
}
