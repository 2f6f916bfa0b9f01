package scripts

import (
	"os/exec"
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
