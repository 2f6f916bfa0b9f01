package legacytext

import "testing"

// All texts in this file are as released versions wrote them.

func TestJobState(t *testing.T) {
	for text, want := range map[string]string{
		"job-1 submitted: 20260102-030405-x":                      "queued",
		"job-12 starts again after update 40":                     "running",
		"job-1 is paused: pause requested (was running)":          "paused",
		"job-1 is draining: drain requested by ann (was running)": "draining",
		"job-1 is cancelled: cancel requested (was queued)":       "cancelled",
		"job-1 starts":                                             "running",
		"job-12 starts again from update 40":                       "running",
		"job-1, running before, is paused: pause was asked for":    "paused",
		"job-1, running before, is draining: drain was asked for":  "draining",
		"job-1, paused before, is running: resume was asked for":   "running",
		"job-1 is drained: saved after update 3":                   "paused",
		"job-1 is done: best top-1 16.50 %":                        "done",
		"job-1 failed in epoch 1: out of memory":                   "failed",
		"job-1, queued before, is cancelled: cancel was asked for": "cancelled",
		"waiting for workers; start one with `mp worker`":          "",
		"job-1 is anything else":                                   "",
		"worker 1 is done":                                         "",
	} {
		topic := "job"
		if want == "draining" {
			topic = "drain"
		}
		if got := JobState(topic, text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
	if got := JobState("checkpoint", "job-1 is done"); got != "" {
		t.Errorf("another topic: got %q", got)
	}
}

func TestWaitReason(t *testing.T) {
	for reason, want := range map[string]string{
		"submitted":                               "",
		"resume requested by the next job":        "",
		"waiting for workers that other jobs use": "busy",
		"waiting for the upload of inputs/init.pth (12 bytes): rerun the same `mp submit` command to resume the upload": "upload",
		"waiting briefly for more workers before passing earlier jobs":                                                  "gathering",
		"waiting for the 4 expected workers (up to 30.0 s) before choosing the automatic options":                       "gathering",
		"waiting for workers that can train it; worker 1 (host a, cpu:0): cannot get the dataset: it is damaged":        "dataset",
		"waiting for workers that can train it; worker 1 (host a, cpu:0): downloading the dataset":                      "workers",
		"1 worker of 2 required: waiting for 1 more (--min-workers)":                                                    "workers",
	} {
		if got := WaitReason(reason); got != want {
			t.Errorf("%q: got %q, want %q", reason, got, want)
		}
	}
}

func TestRequeueFor(t *testing.T) {
	const reason = "saved for the upgrade of mp; it will resume from update 7"
	if got, want := RequeueFor(reason), "the upgrade of mp"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := RequeueFor("it will resume from update 7"); got != "" {
		t.Errorf("drained by a user: got %q", got)
	}
}
