package pretendgpu

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/test/testenv"
)

// Dividing Muon's matrices gives the weights of one GPU, also if a worker fails during the exchange.
func TestSharedMuonDoesNotChangeWeights(t *testing.T) {
	t.Parallel()
	data := generateDataset(t)
	base := append(withDropoutNet(t), strings.Fields("--gpus all --optimizer muon --ema 0.9 --clip-grad 1 --shards 3 --batch-size 3 --fail-after 30s")...)
	// dropoutNet's parameters, each padded to 16 elements. No bucket of the gradient's sum has this size.
	const exchangeBytes = 4 * (224 + 16 + 16 + 64 + 16 + 32 + 16)
	const trialEnded = "ms if they are divided"
	wantByArgs := map[string]string{}
	for _, c := range []struct {
		gpus                int
		fault, args, prints string
		long                bool
	}{
		{3, "kill", "--epochs 2", "", false},
		{2, "error", "--epochs 2", "sum: simulated remote error", false},
		{2, "", "--epochs 6", trialEnded, true},
		{4, "", "--epochs 6", trialEnded, true},
		{3, "kill", "--epochs 60", trialEnded, true}, // the worker rejoins
		{2, "", "--epochs 2 --precision fp16 --adversarial free --adv-steps 2 --adv-watch-images 4", "", true},
	} {
		if c.long && !testenv.IsLong() {
			continue
		}
		args := slices.Concat(base, strings.Fields(c.args))
		if wantByArgs[c.args] == "" {
			one := train(t, data, nil, args...)
			wantByArgs[c.args] = one.SHA256 + " " + one.OptimizerSHA256
		}
		log := filepath.Join(t.TempDir(), "log")
		settings := []string{fmt.Sprint("PRETEND_GPUS=", c.gpus), "PRETEND_LOG=" + log,
			"PRETEND_NCCL=" + c.fault, "PRETEND_NCCL_AT=4", fmt.Sprint("PRETEND_NCCL_BYTES=", exchangeBytes)}
		got, stderr := trainWithStderr(t, data, settings, args...)
		if hashes := got.SHA256 + " " + got.OptimizerSHA256; hashes != wantByArgs[c.args] {
			t.Errorf("%+v: the weights and momentum are %s, those of one GPU %s", c, hashes, wantByArgs[c.args])
		}
		if c.long && c.gpus == 2 {
			if code, stdout, stderr := runChild(t, "mp", nil, "verify", got.Directory, "--all", "--gpus", "0"); code != 0 {
				t.Errorf("%+v: mp verify on one GPU exited with %d:\n%s%s", c, code, stdout, stderr)
			}
		}
		exchanges := 0
		for _, e := range readEvents(t, log) {
			if e.GPU == 0 && e.Kind == "collective" && strings.HasPrefix(e.Detail, fmt.Sprint(exchangeBytes, " ")) {
				exchanges++
			}
		}
		printed := strings.Contains(strings.Join(strings.Fields(stderr), " "), c.prints)
		if exchanges < 3 || (got.Faults > 0) != (c.fault == "kill") || !printed {
			t.Errorf("%+v: %d exchanges and %d faults:\n%s", c, exchanges, got.Faults, stderr)
		}
	}
}
