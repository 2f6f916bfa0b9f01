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

// make pretrained-check also trains the backbones, and make sweep runs every family.
func TestWrappersBackbonesAndFamiliesMatchPyTorch(t *testing.T) {
	runWithInProcessMP(t, testenv.PeersPython(t), "testdata/runscripts.py",
		"../../python/test_structure.py",
		"../../model/hub/testdata/roundtrip.py --no-training dinov3_vit vit_mae test_vit",
		"../../test/sweep/sweep.py --only ^(timm/deit|timm/starnet|torchvision/convnext)$")
}
