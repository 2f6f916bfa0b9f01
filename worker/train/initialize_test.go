package train

import (
	"strings"
	"testing"

	"mp/run/job"
)

// A larger --store-size is advised only where it can help.
func TestEnlargementAdvice(t *testing.T) {
	for _, c := range []struct{ valFrom, storeSize, want string }{
		{job.ValFromFiles, job.StoreAuto, "are enlarged to 224"},
		{job.ValFromFiles, "128", "pass --store-size 224"},
		{job.ValFromPack, job.StoreAuto, "start workers with --store-size 224"},
	} {
		if got := describeEnlargement(job.Spec{ValFrom: c.valFrom, StoreSize: c.storeSize}, 128, 224); !strings.HasSuffix(got, c.want) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
