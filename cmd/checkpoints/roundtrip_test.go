package checkpoints

import (
	"testing"

	"mp/test/testenv"
)

// make pretrained-check runs many more seeds.
func TestRoundTripThroughTimmAndTransformers(t *testing.T) {
	testenv.Long(t)
	runWithMP(t, testenv.PeersPython(t), "../../model/hub/testdata/roundtrip.py", "0", "1")
}
