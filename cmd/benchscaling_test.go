package cmd

import (
	"maps"
	"math"
	"os/exec"
	"strings"
	"testing"

	"mp/app/bench"
	"mp/app/faultcluster"
	"mp/internal/exitcode"
	"mp/ops"
	"mp/test/cmdtest"
	"mp/test/testenv"
)

func skipWithoutLinks(t *testing.T) {
	t.Helper()
	if err := faultcluster.CheckNamespaces(); err != nil {
		t.Skip(err)
	}
	if _, err := exec.LookPath("tc"); err != nil {
		t.Skip(err)
	}
}

func TestBenchScalingSendsTheExpectedBytes(t *testing.T) {
	skipWithoutLinks(t)
	t.Parallel()
	var got struct{ Rows []bench.ScalingRow }
	cmdtest.RunJSON(t, &got, "bench", "step", "--link-gpus", "16", "--model", "resnet20", "--image-size", "32",
		"--batch-size", "4", "--repetitions", "2", "--python", testenv.Python(t))

	wantBits := map[string]float64{"DDP": 32, "DDP, fp16 hook": 16, "mp": 32, "mp, 16 bits, ahead": 16, "mp, 8 bits, ahead": 12, "mp, 6 bits, ahead": 12}
	if ops.CanPack() {
		maps.Copy(wantBits, map[string]float64{"mp": 27, "mp, 16 bits, ahead": 12, "mp, 8 bits, ahead": 10, "mp, 6 bits, ahead": 8})
	}
	if len(got.Rows) != len(wantBits) {
		t.Fatalf("got rows %+v, want %d", got.Rows, len(wantBits))
	}
	for _, row := range got.Rows {
		t.Run(row.System, func(t *testing.T) {
			bits := 32 * float64(row.SentBytes) / float64(row.GradientBytes)
			t.Log(bits)
			if want := wantBits[row.System]; bits < want || bits > 1.3*want { // allows for headers and retransmissions
				t.Errorf("sent %.1f bits per parameter, want %g", bits, want)
			}
			wireSeconds := 8 * float64(row.GradientBytes) / (1e6 * row.LinkSpeed)
			if ratio := wireSeconds / row.Unthrottled; math.Abs(ratio-0.61) > 0.01 {
				t.Errorf("the link needs %g steps for a gradient, want 0.61", ratio)
			}
			if want := row.Value / got.Rows[1].Value; row.HookRatio != want {
				t.Errorf("the ratio to the hook is %g, want %g", row.HookRatio, want)
			}
		})
	}
}

func TestBenchScalingRejectsBadInput(t *testing.T) {
	check := func(t *testing.T, args, want string) {
		t.Helper()
		code, _, stderr := cmdtest.Run(strings.Fields("bench step --link-gpus " + args)...)
		if code != exitcode.BadInput {
			t.Errorf("got exit code %d, want %d", code, exitcode.BadInput)
		}
		if !strings.Contains(stderr, want) {
			t.Errorf("got %q, want %q in it", stderr, want)
		}
	}
	for args, want := range map[string]string{
		"8":              "from 16",
		"20":             "multiple of 8",
		"16 --workers 4": "two workers",
		"16 --compile":   "--compile does not apply",
	} {
		t.Run(args, func(t *testing.T) { check(t, args, want) })
	}
	t.Run("no PyTorch", func(t *testing.T) {
		skipWithoutLinks(t)
		check(t, "16 --python /bin/false", "no PyTorch")
	})
}
