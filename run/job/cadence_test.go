package job

import (
	"errors"
	"testing"
)

func TestSampleImagesAreThinnedOut(t *testing.T) {
	for _, c := range []struct{ epochs, every, size, want int }{
		{12, 0, 224, 12}, {100, 0, 32, 100}, {2400, 0, 32, 101}, {2400, 0, 224, 13}, {2400, 7, 32, 87}, {5, 10, 32, 1},
	} {
		s, got := Spec{Epochs: c.epochs, ValidateEvery: c.every}, 0
		for epoch := 1; epoch <= c.epochs; epoch++ {
			if s.ValidatesAfter(epoch) && s.ShowsSamplesAfter(epoch, c.size) {
				got++
			}
		}
		if got != c.want {
			t.Errorf("%+v: %d epochs have sample images", c, got)
		}
	}
}

func TestRunCannotEndAtAnUnvalidatedEpoch(t *testing.T) {
	s, err := Default(Spec{})
	if err != nil {
		t.Fatal(err)
	}
	s.Epochs, s.ValidateEvery = 20, 5
	for done, want := range map[int]error{4: ErrConfig, 5: nil} {
		next := s
		next.Epochs = done
		if _, err := s.Reconfigure(next, done); !errors.Is(err, want) {
			t.Errorf("ending after epoch %d: got %v, want %v", done, err, want)
		}
	}
}
