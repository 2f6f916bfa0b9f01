// Package processors reruns tests as if this machine had an older CPU. The libraries and mp's
// kernels dispatch on the instruction set, so a test that passes on one CPU may fail on another.
package processors

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// isaLimits holds the environment variables that restrict libtorch, oneDNN, MKL and mp's kernels to
// an instruction set. The values are Intel's names as of 2026.
var isaLimits = map[string][]string{
	"AVX2":         {"ATEN_CPU_CAPABILITY=avx2", "ONEDNN_MAX_CPU_ISA=AVX2", "MKL_ENABLE_INSTRUCTIONS=AVX2"},
	"without AVX2": {"ATEN_CPU_CAPABILITY=default", "ONEDNN_MAX_CPU_ISA=SSE41", "MKL_ENABLE_INSTRUCTIONS=SSE4_2"},
}

// Run reruns the package's tests that match the pattern, in one child process per instruction set.
func Run(t *testing.T, tests string) {
	t.Helper()
	if regexp.MustCompile(tests).MatchString(t.Name()) {
		t.Fatalf("%s would run itself", t.Name())
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for kind, limits := range isaLimits {
		t.Run(kind, func(t *testing.T) {
			run := exec.CommandContext(t.Context(), self, "-test.run="+tests)
			run.Env = append(run.Environ(), limits...)
			out, err := run.CombinedOutput()
			if err != nil || strings.Contains(string(out), "no tests to run") {
				t.Errorf("%s %s: %v\n%s", strings.Join(limits, " "), tests, err, out)
			}
		})
	}
}
