package gpureport

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"mp/run/job"
)

func TestMistypedDeviceKeepsTheEarlierReport(t *testing.T) {
	const earlier = reportStart + "of yesterday\n"
	out := filepath.Join(t.TempDir(), "report.txt")
	if err := os.WriteFile(out, []byte(earlier), 0o600); err != nil {
		t.Fatal(err)
	}

	refuse := func() (Devices, error) { return Devices{}, job.ErrConfig }
	if _, err := Run(t.Context(), Options{Out: out, Device: "gpu0", FindDevices: refuse}); !errors.Is(err, job.ErrConfig) {
		t.Fatalf("got %v, want job.ErrConfig", err)
	}
	if got, _ := os.ReadFile(out); string(got) != earlier {
		t.Errorf("got %q, want the earlier report", got)
	}
}
