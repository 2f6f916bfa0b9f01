package scripts

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"mp/test/testenv"
)

// make -n only prints its plan, and -W treats a file as edited.
func TestMakeRebuildsWhatChanged(t *testing.T) {
	testenv.Built(t, "build/obj/ops/together.d", "libs")
	for _, c := range []struct{ name, args, want string }{
		{"Go always checks its embedded files", "", "-o mp ."},
		{"a header", "-W ops/csrc/tokenrows.h", "-c ops/csrc/tokenrows.cc"},
		{"a header of a header", "-W ops/csrc/packed/simd.h", "-c ops/csrc/packed/kernels.cc"},
		{"a part of the joint translation unit", "-W " + testenv.Root(t) + "/ops/csrc/call.cc", "together.cc -o"},
		{"a removed source", "TOGETHER=ops/csrc/call.cc", "together.cc -o"},
		{"the compiler's flags", "-W ops/native.mk", "-c ops/pixel/csrc/jpeg.cc"},
	} {
		t.Run(c.name, func(t *testing.T) {
			args := append([]string{"-n", "-C", testenv.Root(t), "mp"}, strings.Fields(c.args)...)
			plan, err := exec.CommandContext(t.Context(), "make", args...).CombinedOutput()
			if err != nil {
				t.Fatalf("make: %v\n%s", err, plan)
			}
			if !strings.Contains(string(plan), c.want) {
				t.Errorf("the plan lacks %q:\n%s", c.want, plan)
			}
		})
	}
}

// The Go of go.mod accepts these flags anyway, so a successful build does not test this.
func TestMakeAllowsOnlyTheRunPathsOfGotorch(t *testing.T) {
	run := func(script string) string {
		command := exec.CommandContext(t.Context(), "bash", "-ec", script)
		command.Dir = testenv.Root(t)
		out, err := command.Output()
		if err != nil {
			t.Fatalf("%s: %v", script, err)
		}
		return string(out)
	}
	allowed := regexp.MustCompile(run(`unset CGO_LDFLAGS_ALLOW; eval "$(make --no-print-directory env)"; printf %s "$CGO_LDFLAGS_ALLOW"`))
	flags := regexp.MustCompile(`-Wl,-rpath \S+`).FindAllString(run(`go list -deps -f '{{join .CgoLDFLAGS " "}}' .`), -1)
	if len(flags) == 0 {
		t.Error("gotorch has no such flag: remove CGO_LDFLAGS_ALLOW from the Makefile")
	}
	for _, flag := range flags {
		if allowed.FindString(flag) != flag {
			t.Errorf("%q does not allow %q", allowed, flag)
		}
	}
	if allowed.MatchString("-Wl,-rpath /go/pkg/mod/example.com/other@v1.0.0/cgotorch") {
		t.Errorf("%q allows the flag of another module", allowed)
	}
	const own = `^-Wl,-a$|-b\.c`
	got := run(`export CGO_LDFLAGS_ALLOW='` + own + `'
		for _ in 1 2; do eval "$(make --no-print-directory env)"; done; printf %s "$CGO_LDFLAGS_ALLOW"`)
	if want := allowed.String() + "|" + own; got != want {
		t.Errorf("with the user's own pattern: got %q, want %q", got, want)
	}
}
