package web

import (
	"regexp"
	"strings"
	"testing"

	"mp/internal/jobstate"
	"mp/run/stored"
)

func TestEveryStateHasALabel(t *testing.T) {
	script, err := static.ReadFile("static/page.js")
	if err != nil {
		t.Fatal(err)
	}
	labels := regexp.MustCompile(`const stateWords = \{[^}]*\}`).FindString(string(script))
	for _, state := range append(jobstate.All(), stateUnknown, stored.StateStopped) {
		if !strings.Contains(labels, " "+state+": '") {
			t.Errorf("stateWords in page.js has no label for %q", state)
		}
	}
}
