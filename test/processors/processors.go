// Package processors runs tests as if this machine had an older processor. The libraries and our own loops choose their
// code by the processor's instructions, so a test that passes on one processor says little about others.
package processors

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// kinds are the limits, from the environment, within which libtorch, oneDNN, MKL and our own loops stay. Intel's names of 2026.
var kinds = map[string][]string{
	"AVX2":         {"ATEN_CPU_CAPABILITY=avx2", "ONEDNN_MAX_CPU_ISA=AVX2", "MKL_ENABLE_INSTRUCTIONS=AVX2"},
	"without AVX2": {"ATEN_CPU_CAPABILITY=default", "ONEDNN_MAX_CPU_ISA=SSE41", "MKL_ENABLE_INSTRUCTIONS=SSE4_2"},
}

// Run runs those of the package's tests that the pattern names again, once for each kind, in a process of their own.
func Run(t *testing.T, tests string) {
	t.Helper()
	if regexp.MustCompile(tests).MatchString(t.Name()) {
		t.Fatalf("%s would run itself", t.Name())
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for kind, limits := range kinds {
		t.Run(kind, func(t *testing.T) {
			args := []string{"-test.run=" + tests}
			if testing.Short() {
				args = append(args, "-test.short")
			}
			run := exec.CommandContext(t.Context(), self, args...)
			run.Env = append(run.Environ(), limits...)
			out, err := run.CombinedOutput()
			if err != nil || strings.Contains(string(out), "no tests to run") {
				t.Errorf("%s %s: %v\n%s", strings.Join(limits, " "), tests, err, out)
			}
		})
	}
}
