package job

import (
	"testing"
)

func TestFinetuneJobFileRoundTrip(t *testing.T) {
	s, _ := Default(Spec{Recipe: RecipeFinetune, Model: ModelResNet18})
	s.LinearProbe, s.FreezeStats, s.LayerDecay = false, false, 0
	text, _ := s.YAML()
	if got, err := Resolve(File("job.yaml", text)); err != nil || len(s.Changes(got)) > 0 {
		t.Errorf("got changes %v, %v; want none", s.Changes(got), err)
	}
}

func TestFinetuneBatchSizeAdaptsToDataset(t *testing.T) {
	for _, c := range []struct {
		explicit             string
		shards, images, want int
	}{{"", 4, 300, 16}, {"", 4, 1024, 32}, {"", 4, 1e6, 64}, {"batch-size", 4, 300, 32}, {"", 32, 300, 32}} {
		s, _ := Default(Spec{Recipe: RecipeFinetune})
		s.ExplicitOptions, s.Shards = c.explicit, c.shards
		s.AdaptBatchSize(c.images)
		if s.BatchSize != c.want {
			t.Errorf("%+v: got %d", c, s.BatchSize)
		}
	}
}

func TestPretrainedWeightsLowerDefaultLR(t *testing.T) {
	for s, want := range map[Spec]float64{
		{Model: ModelResNet18}: 0.002, {Model: ModelResNet18, Init: "a.pth"}: 1e-4, {Model: "own.safetensors", Init: "own.safetensors"}: 0.002,
	} {
		s.Optimizer = AdamW
		if got, err := Default(s); err != nil || got.LR != want {
			t.Errorf("%s from %q: lr %g, %v; want %g", s.Model, s.Init, got.LR, err, want)
		}
	}
}

func TestFinetuneLRScalesWithWeights(t *testing.T) {
	for _, c := range []struct {
		batchNorm bool
		std, want float64
	}{{true, 0.247, 0.002}, {true, 0.034, 0.0003}, {true, 0, 3e-5}, {false, 0.247, 3e-5}} {
		var s Spec
		if err := ForWeights(c.batchNorm, c.std)(&s); err != nil || s.LR != c.want {
			t.Errorf("%+v: got %g, %v", c, s.LR, err)
		}
	}
}
