package bench

import (
	"os/exec"
	"strings"
	"testing"

	"mp/app/faultcluster"
)

func TestLinksAreLimitedInBothDirections(t *testing.T) {
	if err := faultcluster.CheckNamespaces(); err != nil {
		t.Skip(err)
	}
	if _, err := exec.LookPath("tc"); err != nil {
		t.Skip(err)
	}
	l, err := newLinks(t.Context(), 2, 250)
	if err != nil {
		t.Fatal(err)
	}
	defer l.close()
	for namespace, want := range []int{1, 1, 2} {
		out, err := l.command(t.Context(), namespace, []string{"tc", "qdisc"}).Output()
		if got := strings.Count(string(out), "rate 250Mbit"); got != want {
			t.Errorf("namespace %d has %d limits, want %d (%v):\n%s", namespace, got, want, err, out)
		}
	}
}
