package pretendgpu

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/test/testenv"
)

// Auto-PGD, l2, soft labels and delayed AWP need no host-side branching, so their steps are
// captured. The weights match eager execution.
func TestAttackOptionsAreCaptured(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	data := generateDataset(t)
	args := slices.Concat(withDropoutNet(t), strings.Fields(
		"--gpus 0 --shards 1 --batch-size 6 --epochs 2 --adv-watch-images 4 --adv-start 0 --adv-warmup 1 --mixup 0.8 "+
			"--adversarial apgd --adv-steps 3 --adv-norm l2 --adv-init uniform --adv-batch-norm update --adv-awp 0.01 --adv-awp-start 1"))
	want := train(t, data, nil, append(slices.Clone(args), "--cuda-graphs=false")...)
	log := filepath.Join(t.TempDir(), "log")
	got, stderr := trainWithStderr(t, data, []string{"PRETEND_LOG=" + log}, args...)
	if got.SHA256 != want.SHA256 || strings.Contains(stderr, "CUDA graph") {
		t.Errorf("weights are %s, without graphs %s:\n%s", got.SHA256, want.SHA256, stderr)
	}
	events, err := ReadLog(log)
	if err != nil {
		t.Fatal(err)
	}
	captured := slices.DeleteFunc(events, func(e Event) bool { return e.Kind != "captured" || !strings.Contains(e.Detail, "gather_kernel") })
	if len(captured) != 2 {
		t.Errorf("%d steps are captured, want one without AWP and one with it", len(captured))
	}
}
