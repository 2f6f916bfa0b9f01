// Package legacytext decodes the messages that released versions of mp stored in place of typed fields. It is the only code that
// may match mp's own message text. Callers use it only where the typed field is absent.
//
// The strings are frozen copies of what those versions wrote. Never reword them, and add none for new messages.
package legacytext

import (
	"slices"
	"strings"

	"mp/internal/jobstate"
)

// JobState returns the state that a job entered according to a log message, or "" if the message is about something else. The forms are
// "JOB submitted: ...", "JOB starts ...", "JOB failed ...", "JOB is STATE: ..." and "JOB, STATE before, is STATE: ...".
func JobState(topic, text string) string {
	job, rest, _ := strings.Cut(text, " ")
	isJobTopic := topic == "job" || topic == "drain"
	if !isJobTopic || !strings.HasPrefix(job, "job-") {
		return ""
	}

	if _, after, ok := strings.Cut(rest, " before, "); ok && strings.HasSuffix(job, ",") {
		rest = after
	}
	verb, rest, _ := strings.Cut(rest, " ")
	switch strings.TrimRight(verb, ":") {
	case "submitted":
		return jobstate.Queued
	case "starts":
		return jobstate.Running
	case "failed":
		return jobstate.Failed
	case "is":
		state, _, _ := strings.Cut(rest, ":")
		if state == "drained" {
			return jobstate.Paused
		}
		if slices.Contains(jobstate.Stored(), state) {
			return state
		}
	}
	return ""
}

// WaitReason classifies the reason of a queued job as a value of membership.WaitReason. It returns "" if the job is not waiting for anything.
// The values are "busy" (other jobs use the workers), "upload" (input files are missing), "gathering"
// (more workers may join), "dataset" (a worker could not get it) and "workers" (there are too few).
func WaitReason(reason string) string {
	expectsWorkers := strings.HasPrefix(reason, "waiting for the ") && strings.Contains(reason, " expected workers ")
	switch {
	case reason == "waiting for workers that other jobs use":
		return "busy"
	case strings.HasPrefix(reason, "waiting for the upload of "):
		return "upload"
	case strings.HasPrefix(reason, "waiting briefly ") || expectsWorkers:
		return "gathering"
	case strings.HasPrefix(reason, "waiting ") && DatasetFailed(reason):
		return "dataset"
	case strings.HasPrefix(reason, "waiting ") || strings.Contains(reason, " required: waiting for "):
		return "workers"
	}
	return ""
}

// RequeueFor returns why the leader drained a job that it will requeue, such as a preempting job's ID,
// according to the job's reason text. It returns "" if a user drained the job.
func RequeueFor(reason string) string {
	rest, ok := strings.CutPrefix(reason, "saved for ")
	if !ok {
		return ""
	}
	purpose, _, _ := strings.Cut(rest, ";")
	return purpose
}

// DatasetFailed reports whether a message contains a worker's report that it could not get a job's dataset.
func DatasetFailed(text string) bool { return strings.Contains(text, "cannot get the dataset: ") }

// OverfittingHeadline returns the part of a warning about catastrophic overfitting that names the epoch.
func OverfittingHeadline(text string) string {
	headline, _, _ := strings.Cut(text, ":")
	return headline
}
