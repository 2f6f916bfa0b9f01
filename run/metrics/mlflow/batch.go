package mlflow

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"mp/run/metrics"
)

// Limits of one request, according to MLflow's documentation.
const (
	maxPerRequest  = 1000 // metrics, parameters and tags together
	maxParams      = 100
	maxTags        = 100
	maxParamLen    = 500 // of a parameter's value; newer servers allow more
	tagsPerRequest = 2
)

// metric is one data point in the format of MLflow's REST API.
type metric struct {
	Key       string `json:"key"`
	Value     number `json:"value"`
	Timestamp int64  `json:"timestamp"` // milliseconds since the Unix epoch
	Step      int    `json:"step"`
}

// keyValue is an MLflow parameter or tag.
type keyValue struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

// batch holds the parameters and metrics that have not been sent yet.
type batch struct {
	params  []keyValue
	metrics []metric
	starts  []int64  // timestamps of the start and of each resume
	dirs    []string // names of the run directory at these times
}

// add appends the parameters or metrics of e. It ignores other kinds of events. updates maps an update to MLflow's
// step, which must not go back when a new batch size renumbers the updates.
func (b *batch) add(e metrics.Event, updates *metrics.UpdateOffset, isUnsupervised bool) {
	point := func(update int, name string, v float64) {
		if !math.IsNaN(v) && !math.IsInf(v, 0) { // JSON cannot encode non-finite values
			b.metrics = append(b.metrics, metric{Key: name, Value: number(v), Timestamp: e.Time.UnixMilli(), Step: updates.Step(update)})
		}
	}
	accuracy := point
	if isUnsupervised {
		accuracy = func(int, string, float64) {}
	}

	switch {
	case e.Start != nil:
		b.starts = append(b.starts, e.Time.UnixMilli())
		if e.Start.Directory != "" {
			b.dirs = append(b.dirs, filepath.Base(e.Start.Directory))
		}
		if b.params == nil { // the server keeps the first ones, whenever it gets them
			b.params = jobParams(e.Start.Job)
		}
	case e.Step != nil:
		s := e.Step
		point(s.Update, "train/loss", float64(s.Loss))
		accuracy(s.Update, "train/top1", s.Top1)
		point(s.Update, "train/learning_rate", s.LearningRate)
		point(s.Update, "train/images_per_second", s.ImagesPerSecond)
		for name, value := range s.Scalars.All() {
			point(s.Update, "method/"+name, value)
		}
	case e.Validation != nil:
		v := e.Validation
		point(v.Update, "val/loss", float64(v.Loss))
		accuracy(v.Update, "val/top1", v.Top1)
		accuracy(v.Update, "val/top5", v.Top5)
		for _, m := range v.ClassMetric.List() {
			point(v.Update, "val/"+m.Key, m.Value)
		}
		if v.Robust != nil {
			point(v.Update, "val/robust_top1", v.Robust.Top1)
		}
	}
}

func (b *batch) hasStartAfter(timestamp int64) bool {
	return len(b.starts) > 0 && slices.Max(b.starts) > timestamp
}

// hasEventAfter reports whether b has a later start or metric.
func (b *batch) hasEventAfter(timestamp int64) bool {
	return b.hasStartAfter(timestamp) || slices.ContainsFunc(b.metrics, func(m metric) bool { return m.Timestamp > timestamp })
}

func (b *batch) hasMetricAt(timestamp int64) bool {
	return slices.ContainsFunc(b.metrics, func(m metric) bool { return m.Timestamp == timestamp })
}

// jobParams converts a job's options to parameters, in order. It omits empty values and those that
// exceed the server's limit, such as a network's graph.
func jobParams(job json.RawMessage) []keyValue {
	d := json.NewDecoder(bytes.NewReader(job))
	d.UseNumber()
	if t, err := d.Token(); err != nil || t != json.Delim('{') {
		return nil
	}

	var out []keyValue
	for d.More() {
		key, err := d.Token()
		if err != nil {
			return out
		}
		var value any
		if err := d.Decode(&value); err != nil {
			return out
		}
		if text := fmt.Sprint(value); len(text) <= maxParamLen && value != nil && strings.TrimSpace(text) != "" {
			out = append(out, keyValue{fmt.Sprint(key), text})
		}
	}
	return out
}

// split divides a batch into smaller ones that fit in one request each.
func (b batch) split() (out []batch) {
	for len(b.params) > 0 || len(b.metrics) > 0 {
		p := min(len(b.params), maxParams)
		m := min(len(b.metrics), maxPerRequest-maxParams-tagsPerRequest)
		for m > 1 && m < len(b.metrics) && b.metrics[m-1].Timestamp == b.metrics[m].Timestamp {
			m-- // lastSentTag cannot describe a part of an event
		}
		out = append(out, batch{params: b.params[:p], metrics: b.metrics[:m]})
		b.params = b.params[p:]
		b.metrics = b.metrics[m:]
	}
	return out
}
