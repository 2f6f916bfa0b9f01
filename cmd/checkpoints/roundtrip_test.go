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

func TestBackbonesAndOtherSizesMatchTheirLibraries(t *testing.T) {
	runWithMP(t, testenv.PeersPython(t), "../../model/hub/testdata/roundtrip.py", "--no-training", "dinov3_vit", "vit_mae", "test_vit")
}

// make sweep runs every family.
func TestModelFamiliesMatchPyTorch(t *testing.T) {
	runWithMP(t, testenv.PeersPython(t), "../../test/sweep/sweep.py", "--only", "^(timm/deit|timm/starnet|torchvision/convnext)$")
}
