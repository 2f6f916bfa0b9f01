package job

import (
	"slices"
	"testing"
)

func TestFingerprintCoversEveryOptionButPaths(t *testing.T) {
	base := Spec{}.Fingerprint(nil, nil)
	for _, o := range Options() {
		var s Spec
		switch field := o.Field(&s).(type) {
		case *string:
			*field = "x"
		case *bool:
			*field = true
		case *int:
			*field = 2
		case *uint64:
			*field = 2
		case *float64:
			*field = 2
		}
		isPath := slices.Contains([]string{"data", "val-data", "labels", "extra-data", "init", "resume"}, o.Name)
		hasOwnHash := slices.Contains([]string{"training-method", "teacher", "method-graph", "method-source", "method-code"}, o.Name)
		isBookkeeping := slices.Contains([]string{"given", "stop-on-plateau", "ties-by-loss", "method-start", "val-role", "objective", "held-out-ids", "revised-reading", "hold-out-versions", "reading-revisions", "class-aliases", "class-indices", "init-by-seed"}, o.Name)
		changesNoResult := slices.Contains([]string{"skip-gpu-check", "class-numbers", "dataset-description", "relative-val-data"}, o.Name)
		want := !isPath && !hasOwnHash && !isBookkeeping && !changesNoResult
		if changed := s.Fingerprint(nil, nil) != base; changed != want {
			t.Errorf("%s changes the fingerprint: %t, want %t", o.Name, changed, want)
		}
		if s.Fingerprint([]string{o.Name}, nil) != base {
			t.Errorf("%s changes the fingerprint although it is open", o.Name)
		}
	}
	if (Spec{}).Fingerprint(nil, []string{"a", "b"}) == (Spec{}).Fingerprint(nil, []string{"b", "a"}) {
		t.Error("swapped inputs have the same fingerprint")
	}
}

func TestExplicitIncludesZeroValues(t *testing.T) {
	got, err := Explicit(File("job.yaml", []byte("data: photos\nwarmup: 0\npictures: false\nepochs: 1\n")))
	if want := []string{"epochs", "pictures", "warmup"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestMissingOrientationPacksLikeExif(t *testing.T) {
	for orientation, want := range map[string]bool{"exif": true, "stored": false} {
		if got := (Spec{}).SamePacking(Spec{Orientation: orientation}); got != want {
			t.Errorf("%s: got %t, want %t", orientation, got, want)
		}
	}
}
