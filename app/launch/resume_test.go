package launch

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mp/coordinator/server"
	"mp/data/input"
	"mp/run/job"
)

// parseFlags parses options of the form NAME=VALUE.
func parseFlags(t *testing.T, options ...string) Flags {
	t.Helper()
	f := Flags{Set: map[string]bool{}}
	for _, option := range options {
		name, value, _ := strings.Cut(option, "=")
		i := slices.IndexFunc(job.Options(), func(o job.Option) bool { return o.Name == name })
		if err := job.Options()[i].Set(&f.Values, value); err != nil {
			t.Fatal(err)
		}
		f.Set[name] = true
	}
	return f
}

// The schedule of image sizes follows --epochs, unless the user set it.
func TestResumeStretchesDefaultImageSizes(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "run")
	spec, err := job.Default(job.Spec{Epochs: 12})
	if err != nil {
		t.Fatal(err)
	}
	spec = spec.ForData(input.DatasetInfo{ImageSize: input.MiniPlacesSize, Uniform: true, MiniPlaces: true})
	spec.Data, spec.LR = "images", .01
	for _, c := range []struct {
		size   string // the run's; empty: its recipe's
		epochs string
		want   string
	}{
		{"", "14", "64:0-7,96:8-"},
		{"", "12", "64:0-6,96:7-"},
		{"", "4", "64:0-1,96:2-"},
		{"48", "14", "48"},
		{"48:0-1,64:2-", "14", "48:0-1,64:2-"},
	} {
		s := spec
		if c.size != "" {
			s.ImageSize = c.size
		}
		if err := errors.Join(os.MkdirAll(dir, 0o755), server.WriteJob(dir, s)); err != nil {
			t.Fatal(err)
		}
		b := builder{Plan: Plan{Request: Request{Flags: parseFlags(t, "resume="+dir, "epochs="+c.epochs), Local: &Local{}}}}
		err := b.resolveOptions(t.Context())
		got := b.Spec
		keepsOptions := strconv.Itoa(got.Epochs) == c.epochs && got.LR == .01
		if err != nil || got.ImageSize != c.want || !keepsOptions {
			t.Errorf("%q with %s epochs: got %q, %d epochs, lr %g, %v; want %q", c.size, c.epochs, got.ImageSize, got.Epochs, got.LR, err, c.want)
		}
	}
}

func TestResumeAutoFindsARunWithEarlierDefaults(t *testing.T) {
	const file = "data: d\nrecipe: fast\nepochs: 3\n"
	wanted, err := job.Resolve(job.File("job", []byte(file)))
	if err != nil || wanted.Augment != job.AugmentMirror || wanted.Layers != job.LayersTuned {
		t.Fatalf("a new run has %s and %s: %v", wanted.Augment, wanted.Layers, err)
	}
	for names, want := range map[string]bool{"epochs": true, "epochs augment": false} {
		stored, err := job.Resolve(job.RunFile("job", []byte(file+"augment: flip\ngiven: "+names)))
		if err != nil {
			t.Fatal(err)
		}
		if got := isSameJob(stored, wanted, job.Spec{Data: "d", Epochs: 3}); got != want || stored.Layers != job.LayersLibrary {
			t.Errorf("explicit options %s: got match %v, want %v; its layers are %s", names, got, want, stored.Layers)
		}
	}
}

func TestResumeAutoSkipsAnAntialiasedRunIfThatIsDisabled(t *testing.T) {
	stored, err := job.Resolve(job.File("job", []byte("data: d\n")))
	if err != nil || !stored.Antialias {
		t.Fatalf("antialias is %v by default: %v", stored.Antialias, err)
	}
	wanted := stored
	wanted.Antialias = false
	for explicit, want := range map[string]bool{"": true, "antialias": false} {
		if got := isSameJob(stored, wanted, job.Spec{Data: "d", ExplicitOptions: explicit}); got != want {
			t.Errorf("explicit options %q: got match %v, want %v", explicit, got, want)
		}
	}
}
