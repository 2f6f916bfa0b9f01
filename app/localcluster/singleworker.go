package localcluster

import (
	"regexp"
	"strings"

	"mp/coordinator/membership"
	"mp/internal/jobstate"
	"mp/run/metrics"
)

// singleWorkerFilter is a Sink that shows a run on one worker without the cluster behind it. It keeps faults, and the
// reasons why training waits. It changes only copies, because the logs share the events.
type singleWorkerFilter struct {
	next       metrics.Sink
	isStopping func() bool // whether the user has stopped the run, which Trainer reports itself
}

// Emit forwards e in the terms of a run, or drops it.
func (f singleWorkerFilter) Emit(e metrics.Event) {
	switch {
	case e.View != nil:
		if f.isRoutine(*e.View) {
			return
		}
		e.View = simplifyView(*e.View)
	case e.Message != nil:
		e.Message = f.simplifyMessage(*e.Message)
	case e.Fault != nil:
		e.Fault = new(*e.Fault)
		e.Fault.Text = replaceJobID(e.Fault.Text)
	case e.Summary != nil:
		e.Summary = omitGoodput(*e.Summary)
	}
	f.next.Emit(e)
}

func (f singleWorkerFilter) isRoutine(v metrics.View) bool {
	if v.Warning || v.RecoverSeconds > 0 {
		return false
	}
	isStalled := v.Waiting == string(membership.WaitWorkers) || v.Waiting == string(membership.WaitState)
	return !isStalled || f.isStopping()
}

func simplifyView(v metrics.View) *metrics.View {
	if v.Waiting == "" {
		v.Reason, _, _ = strings.Cut(v.Reason, "; ") // The cause is followed by the shards that moved.
	}
	v.Reason = replaceJobID(v.Reason)
	return &v
}

func (f singleWorkerFilter) simplifyMessage(m metrics.Message) *metrics.Message {
	if m.EnteredState() == jobstate.Paused && !f.isStopping() {
		return &metrics.Message{Topic: m.Topic, Text: "the run is paused: resume it on the web page, or press Ctrl-C to exit"}
	}
	if m.Topic == membership.TopicDrain && !m.Warning {
		m.Detail = true
	}
	m.Text = replaceJobID(m.Text)
	return &m
}

// omitGoodput keeps only the faults of a summary's goodput report, if there were any.
func omitGoodput(s metrics.Summary) *metrics.Summary {
	report := s.Goodput
	s.Goodput = nil
	if report != nil && report.Faults > 0 {
		s.Goodput = &metrics.GoodputReport{Faults: report.Faults, RecoverMedian: report.RecoverMedian}
	}
	return &s
}

// jobIDPattern matches a job's ID as a word, but not within a path.
var jobIDPattern = regexp.MustCompile(`(^| )job-\d+($|[ :;,])`)

func replaceJobID(text string) string { return jobIDPattern.ReplaceAllString(text, "${1}the run${2}") }
