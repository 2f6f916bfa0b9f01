package membership

import (
	"encoding/json"
	"regexp"
	"testing"
)

// waitTexts are the messages that accompany the typed fields of waitCommands.
type waitTexts struct{ queued, view, drained string }

var releasedTexts = waitTexts{
	queued:  "waiting for workers that can train it; worker 1 (host a, cpu:0): cannot get the dataset: disk full",
	view:    "waiting for workers that can train it; worker 1 (host a, cpu:0): cannot get the dataset: disk full",
	drained: "saved for the next job; it will resume from update 0",
}

// waitCommands returns commands that leave job-1 queued and job-2 running, both without their
// dataset, and job-3 drained for requeueing.
func waitCommands(level uint32, texts waitTexts) []Command {
	submit := Command{Submit: &Submit{Spec: json.RawMessage(`{"shards":1,"batch-size":1,"epochs":1}`)}}
	start := func(job string) Command { return Command{Start: &Start{Job: job, Data: Dataset{TrainImages: 4}}} }
	return []Command{
		{SetLevel: &SetLevel{Level: level}}, submit, submit, submit, start("job-2"), start("job-3"),
		{Note: &Note{Topic: TopicJob, Job: "job-1", Text: texts.queued, Waits: true, Wait: WaitDataset}},
		{SetView: &SetView{Job: "job-2", Reason: texts.view, Waiting: WaitWorkers, DatasetFailed: true}},
		{ControlJob: &ControlJob{Job: "job-3", Action: Drain}},
		{End: &End{Job: "job-3", State: JobPaused, Reason: texts.drained, RequeueFor: requeueForNextJob}},
		{Note: &Note{Topic: TopicLeader, Text: "outage", OutageSeconds: 3}},
	}
}

func mustApply(t *testing.T, s *State, commands ...Command) *State {
	t.Helper()
	for _, c := range commands {
		if r := s.Apply(s.Index+1, c); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	return s
}

func checkWaits(t *testing.T, s *State) {
	t.Helper()
	if queued := s.Job("job-1"); queued.Wait != WaitDataset || !s.DatasetFailed(queued) || s.Waiting(queued) != queued.Reason {
		t.Errorf("job-1 waits for %q (%s), want its dataset", queued.Wait, s.Waiting(queued))
	}
	if !s.DatasetFailed(s.Job("job-2")) || s.DatasetFailed(s.Job("job-3")) {
		t.Error("want a failed dataset for job-2, and none for job-3")
	}
	want := ControlJob{Job: "job-3", Action: Resume, By: requeueForNextJob}
	requeue := new(Leader).finishRequeue(s)
	if len(requeue) != 1 || *requeue[0].ControlJob != want {
		t.Fatalf("got %+v, want %+v", requeue, want)
	}
	if again := new(Leader).finishRequeue(mustApply(t, s, requeue[0], Command{ControlJob: &ControlJob{Job: "job-3", Action: Pause}})); again != nil {
		t.Errorf("a job that a user paused is requeued: %+v", again[0].ControlJob)
	}
}

func TestDecisionsDoNotDependOnText(t *testing.T) {
	s := mustApply(t, New(), waitCommands(typedLevel, waitTexts{"a", "b", "c"})...)
	var states []JobState
	for _, e := range s.LastEvents("job-3") {
		states = append(states, e.JobState)
	}
	if got, want := encodeJSON(t, states), `["queued","running","draining","paused"]`; got != want {
		t.Errorf("states in the events of job-3: got %s, want %s", got, want)
	}
	checkWaits(t, s)
}

func TestReleasedTextIsDecoded(t *testing.T) {
	s := mustApply(t, New(), waitCommands(typedLevel-1, releasedTexts)...)
	checkWaits(t, mustApply(t, s, Command{SetLevel: &SetLevel{Level: Level}}))

	restored := mustApply(t, New(), waitCommands(typedLevel-1, releasedTexts)...)
	if restored.ResetAfterRestore(1000, "a backup"); restored.Job("job-3").RequeueFor != requeueForNextJob {
		t.Error("a job that was drained for requeueing stays paused after a restore")
	}
}

// A replayed entry must have the effect that it had in the release that wrote it.
func TestTypedFieldsAreNotStoredBelowTheirLevel(t *testing.T) {
	typed := regexp.MustCompile(`"(wait|requeueFor|datasetFailed|jobState|outageSeconds)":|"topic":[^}]*"waiting":`)
	for level, want := range map[uint32]bool{typedLevel - 1: false, typedLevel: true} {
		state := encodeJSON(t, mustApply(t, New(), waitCommands(level, releasedTexts)...))
		if found := typed.FindAllString(state, -1); (found != nil) != want {
			t.Errorf("level %d: the state has the typed fields %q", level, found)
		}
	}
}

func encodeJSON(t *testing.T, v any) string {
	t.Helper()
	text, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
