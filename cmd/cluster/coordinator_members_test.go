package cluster

import (
	"encoding/json"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/test/cmdtest"
	"mp/test/testcluster"
)

func TestMembersListAndRemove(t *testing.T) {
	t.Parallel()
	k := testcluster.New(t, testcluster.Config{Coordinators: 3})
	k.Leader()
	runMembers := func(args ...string) (int, string, string) {
		return cmdtest.Run(append(append([]string{"coordinator", "members"}, args...), "--coordinator", k.Addresses(), "--data-dir", t.TempDir(), "--wait", "5m")...)
	}
	var all []memberInfo
	code, stdout, stderr := runMembers("--json")
	if err := json.Unmarshal([]byte(stdout), &all); code != exitcode.Done || err != nil || len(all) != 3 || !all[2].IsVoter {
		t.Fatalf("code %d, %v, %v, %s", code, all, err, stderr)
	}
	code, stdout, stderr = runMembers("remove", "coordinator-3")
	listsRemaining := !strings.Contains(stdout, "coordinator-3") && strings.Contains(stdout, "--peers coordinator-1=")
	if code != exitcode.Done || !listsRemaining || !strings.Contains(stdout, "add or remove one") {
		t.Errorf("remove: code %d, %q, %s", code, stdout, stderr)
	}
	for want, args := range map[string][]string{"unknown coordinator": {"remove", "x"}, "expected comma-separated ID=HOST:PORT": {"add", "x"}, "already exists at": {"add", "x=" + all[0].Address}} {
		if code, _, stderr := runMembers(args...); code != exitcode.BadInput || !strings.Contains(stderr, want) {
			t.Errorf("%v: code %d, %s; want %d and %q", args, code, stderr, exitcode.BadInput, want)
		}
	}
}
