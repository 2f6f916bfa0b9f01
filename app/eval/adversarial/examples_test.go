package adversarial

import (
	"testing"

	"mp/app/eval"
)

func TestCandidatesComeFromAllOfTheImages(t *testing.T) {
	for _, batch := range []int{1, 7, 50, 250} {
		ev := evaluation{Config: Config{Batch: batch}, session: &eval.Session{Images: make([]eval.Image, 1000)}, plans: make([]plan, 1)}
		var byQuarter [4]int
		for part := range ev.partCount() {
			byQuarter[part*batch/250] += ev.countCandidates(part)
		}
		for _, n := range byQuarter {
			if n < candidateImages/4-1 || n > candidateImages/4+1 {
				t.Errorf("batches of %d: got %v candidates by quarter, want equal shares of %d", batch, byQuarter, candidateImages)
			}
		}
	}
}
