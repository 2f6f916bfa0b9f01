package cmdtest

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/app/localcluster"
	"mp/internal/exitcode"
	"mp/run/result"
)

// RunData runs `mp data` in process and fails the test unless it exits with code.
func RunData(t *testing.T, code int, args ...string) (stdout, stderr string) {
	t.Helper()
	got, stdout, stderr := Run(append([]string{"data"}, args...)...)
	if got != code {
		t.Fatalf("mp data %s: got code %d, want %d; stdout %q, stderr %q", strings.Join(args, " "), got, code, stdout, stderr)
	}
	return stdout, stderr
}

// Evaluate runs `mp evaluate` and returns its result.
func Evaluate(t *testing.T, args ...string) (got eval.Result) {
	t.Helper()
	RunJSON(t, &got, append([]string{"evaluate", "--threads", "1"}, args...)...)
	return got
}

// Train runs a training command, which must include --json, in process and returns its result.
func Train(t *testing.T, args ...string) localcluster.Result {
	t.Helper()
	code, stdout, stderr := Run(args...)
	var r localcluster.Result
	if err := json.Unmarshal([]byte(stdout), &r); code != exitcode.Done || err != nil {
		t.Fatalf("%v exited with %d, %q:\n%s", args, code, stdout, stderr)
	}
	return r
}

// Verify runs `mp verify` and returns its exit code, its verdict and the problems of all checks.
func Verify(t *testing.T, args ...string) (code int, v result.VerifyResult, problems string) {
	t.Helper()
	code, stdout, stderr := Run(append([]string{"verify", "--json", "--workers", "1"}, args...)...)
	if err := json.Unmarshal([]byte(stdout), &v); err != nil {
		t.Fatalf("mp verify %v exited with %d: %s", args, code, stderr)
	}
	for _, c := range v.Checks {
		problems += strings.Join(c.Problems, "; ")
	}
	return code, v, problems
}

// RunJSON runs a command with --json and decodes its output into result. It fails the test if the
// command fails.
func RunJSON(t *testing.T, result any, args ...string) {
	t.Helper()
	code, stdout, stderr := Run(append(args, "--json", "-q")...)
	if err := json.Unmarshal([]byte(stdout), result); code != exitcode.Done || err != nil {
		t.Fatalf("mp %s exited with %d, %v, %q:\n%s", strings.Join(args, " "), code, err, stdout, stderr)
	}
}

// Run runs an mp command in process and returns its exit code and output.
func Run(args ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	code = program.Main(append([]string{}, args...), &out, &errs) // given nil, cobra parses os.Args
	return code, out.String(), errs.String()
}
