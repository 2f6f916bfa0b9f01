package evaluation

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/internal/exitcode"
	"mp/test/cmdtest"
)

// encodeNPY returns an array of bytes with a shape such as "3, 16".
func encodeNPY(shape string, values []byte) []byte {
	header := fmt.Sprintf("%-117s\n", "{'descr': '|u1', 'fortran_order': False, 'shape': ("+shape+"), }")
	return append([]byte("\x93NUMPY\x01\x00\x76\x00"+header), values...)
}

func TestPredictNeedsNoLabelsInContainers(t *testing.T) {
	t.Parallel()
	_, weights := newAttackFixture(t)
	pixels := make([]byte, 4*32*32*3)
	for i := range pixels {
		pixels[i] = byte(i * i / 4000)
	}
	predict := func(array string, hasLabels bool) string {
		dir := t.TempDir()
		datatest.WriteFile(t, dir, array+".npy", encodeNPY("4, 32, 32, 3", pixels))
		if hasLabels {
			datatest.WriteFile(t, dir, "y_test.npy", encodeNPY("4,", []byte{0, 1, 0, 1}))
		}
		out := filepath.Join(t.TempDir(), "out.csv")
		if code, _, stderr := cmdtest.Run("predict", dir, "--checkpoint", weights, "--threads", "1", "--out", out); code != exitcode.Done {
			t.Fatalf("%s: got the exit code %d: %s", array, code, stderr)
		}
		return strings.ReplaceAll(strings.ReplaceAll(string(datatest.ReadFile(t, out)), dir, ""), array+".npy", "")
	}

	want := predict("x_test", true)
	for _, array := range []string{"x_test", "images"} {
		if got := predict(array, false); got != want {
			t.Errorf("%s: got\n%swant\n%s", array, got, want)
		}
	}
}
