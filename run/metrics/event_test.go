package metrics

import "testing"

func TestTypedFieldsOverrideText(t *testing.T) {
	for message, want := range map[Message]string{
		{Topic: "job", Text: "anything", JobState: "paused"}:          "paused",
		{Topic: "job", Text: "job-1 starts soon", Waiting: "workers"}: "",
		{Topic: "job", Text: "job-1 starts"}:                          "running", // of a released version
	} {
		if got := message.EnteredState(); got != want {
			t.Errorf("%+v: got state %q, want %q", message, got, want)
		}
	}
	overfitting := Message{Topic: TopicOverfitting, Warning: true, Text: "anything", Epoch: 4}
	if got, want := overfitting.Headline(), "catastrophic overfitting in epoch 4"; got != want {
		t.Errorf("got headline %q, want %q", got, want)
	}
}

// Released coordinators drop the typed fields from the events that they copy. Such a copy must not be recorded a second time.
func TestIdentityIgnoresTypedFields(t *testing.T) {
	for _, c := range []struct{ typed, copied Event }{
		{Event{Message: &Message{Text: "a", JobState: "done", Waiting: "busy", Epoch: 2}}, Event{Message: &Message{Text: "a"}}},
		{Event{View: &View{Reason: "a", Waiting: "idle"}}, Event{View: &View{Reason: "a"}}},
	} {
		if c.typed.Identity() != c.copied.Identity() {
			t.Errorf("%+v %+v differs from its copy", c.typed.Message, c.typed.View)
		}
	}
}
