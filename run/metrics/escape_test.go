package metrics

import (
	"strings"
	"testing"
)

func TestNamesReachTheTerminalEscaped(t *testing.T) {
	const name = "cat\x1b[2J\u202e"
	for what, e := range map[string]Event{
		"start":    {Start: &Start{Directory: name}},
		"story":    {Message: &Message{Text: name, Advice: name}},
		"view":     {View: &View{Reason: name}},
		"worker":   {Worker: &Worker{Name: name}},
		"leader":   {Leader: &Leader{ID: name}},
		"summary":  {Summary: &Summary{Title: name, Directory: name, Checkpoint: name}},
		"progress": {},
	} {
		var out strings.Builder
		if what == "progress" {
			NewProgress(&out, name, 1).Finish()
		} else {
			NewConsole(ConsoleConfig{Out: &out, Level: Verbose}).Emit(e)
		}
		if got := out.String(); strings.ContainsAny(got, "\x1b\u202e") || !strings.Contains(got, `cat\x1b[2J\u202e`) {
			t.Errorf("%s: got %q, want the name escaped", what, got)
		}
	}
}
