package cmd

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/app/bench"
	"mp/internal/exitcode"
	"mp/ops"
	"mp/test/cmdtest"
	"mp/test/testenv"
)

// The recorded model has two buckets, and four blocks of running statistics in a lane.
const (
	recordedModel     = `{"shards": %d, "parameters": [{"shape": [1024, 1024], "ready": 1}, {"shape": [1280, 1024], "ready": 0.5}]}`
	recordedGradients = (1024 + 1280) * 1024 / 8
	recordedLength    = recordedGradients + 1024
)

func writeRecordedFile(t *testing.T, dir, name string, content []byte) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
		t.Fatal(err)
	}
}

// recordGradients writes normally distributed shards, and returns the norm of their sum.
func recordGradients(t *testing.T, shards int) (dir string, norm float64) {
	dir = t.TempDir()
	writeRecordedFile(t, dir, "model.json", fmt.Appendf(nil, recordedModel, shards))
	random := rand.New(rand.NewPCG(1, 2))
	sum := make([]float64, recordedLength)
	for shard := range shards {
		var content []byte
		for i := range sum {
			x := float32(random.NormFloat64())
			sum[i] += float64(x)
			content = binary.LittleEndian.AppendUint32(content, math.Float32bits(x))
		}
		writeRecordedFile(t, dir, fmt.Sprint("shard-", shard), content)
	}

	for _, x := range sum[:recordedGradients] {
		norm += x * x
	}
	return dir, math.Sqrt(norm)
}

func TestBenchReplaySumsTheRecordedGradients(t *testing.T) {
	skipWithoutLinks(t)
	if !ops.CanPack() {
		t.Skip("the expected sizes need packing")
	}
	t.Parallel()
	const gpus = 24
	dir, norm := recordGradients(t, gpus)
	var got struct{ Rows []bench.ReplayRow }
	cmdtest.RunJSON(t, &got, "bench", "ring", "--replay", dir, "--link-speed", "625", "--rounds", "1", "--python", testenv.Python(t))

	// Each of 24 shards has 26, 10 or 8 bits. PowerSGD sends four rows and four columns of each matrix.
	wantBits := map[string]float64{"ddp": 64, "fp16": 32, "powersgd": 0.47, "32": 52, "16": 24, "8": 20, "6": 16}
	if len(got.Rows) != len(wantBits) {
		t.Fatalf("got rows %+v, want %d", got.Rows, len(wantBits))
	}
	for _, row := range got.Rows {
		t.Run(row.System, func(t *testing.T) {
			t.Log(row.Bits, row.Value)
			if want := wantBits[row.System]; row.Bits < want || row.Bits > 1.15*want+1 { // allows for headers
				t.Errorf("sent %.2f bits per element, want %g", row.Bits, want)
			}
			if row.System != "powersgd" && math.Abs(row.Norm/norm-1) > 0.01 {
				t.Errorf("the sum has the norm %g, want %g", row.Norm, norm)
			}
			if computation := 0.858 / gpus; row.StepSeconds < computation {
				t.Errorf("a step takes %g s, less than the %g s of its computation", row.StepSeconds, computation)
			}
			if want := row.Value / got.Rows[0].Value; row.Ratio != want {
				t.Errorf("the ratio to DDP is %g, want %g", row.Ratio, want)
			}
			if want := row.Value / got.Rows[1].Value; row.HookRatio != want {
				t.Errorf("the ratio to the hook is %g, want %g", row.HookRatio, want)
			}
		})
	}
}

func TestBenchReplayRejectsBadInput(t *testing.T) {
	oneMachine, _ := recordGradients(t, 8)
	truncated, _ := recordGradients(t, 16)
	writeRecordedFile(t, truncated, "shard-9", make([]byte, 1024))
	for want, args := range map[string][]string{
		"scripts/bench/gradients.py": {t.TempDir()},
		"it has 8 shards":            {oneMachine},
		"shard-9 has the wrong size": {truncated},
		"choose from ddp":            {truncated, "--what", "sum"},
		"--workers does not apply":   {truncated, "--workers", "4"},
		"must be 1 to 3125":          {truncated, "--link-speed", "4000"},
	} {
		t.Run(want, func(t *testing.T) {
			code, _, stderr := cmdtest.Run(append([]string{"bench", "ring", "--replay"}, args...)...)
			if code != exitcode.BadInput {
				t.Errorf("got exit code %d, want %d", code, exitcode.BadInput)
			}
			if !strings.Contains(stderr, want) {
				t.Errorf("got %q, want %q in it", stderr, want)
			}
		})
	}
}
