package job

import (
	"slices"
	"testing"

	"mp/internal/plain"
)

// A job file accepts the same spellings as the flags, and a job stores the canonical ones.
func TestJobFileSpellings(t *testing.T) {
	file := "device: cuda:1\ncheckpoint-interval: 1d\nextra-data: ['my photos, 2', b.npz]\nfreeze: [stem, layer1]\nmilestones: [3, 5]\n"
	s, err := Resolve(File("test", []byte(file)))
	if err != nil || s.Device != "1" || s.CheckpointInterval != "24h" || !slices.Equal(SplitPaths(s.ExtraData), []string{"my photos, 2", "b.npz"}) {
		t.Fatalf("got %q, %q, %q, %v", s.Device, s.CheckpointInterval, s.ExtraData, err)
	}
	if s.Freeze != "stem,layer1" || s.Milestones != "3,5" || plain.Sanitize(s.ExtraData) != s.ExtraData {
		t.Errorf("got %q, %q and %q, which a coordinator must not change", s.Freeze, s.Milestones, s.ExtraData)
	}
	stored, err := s.YAML()
	if err != nil {
		t.Fatal(err)
	}
	if again, err := Resolve(RunFile("job.yaml", stored)); err != nil || again.ExtraData != s.ExtraData {
		t.Errorf("the run's job file has the extra data %q, %v", again.ExtraData, err)
	}
}

func TestMergedFilesGiveTheSameJob(t *testing.T) {
	a := []byte("name: '007 \"ü\" \\'\nepochs: 3\nchannels: 1\nmodel: resnet18\nextra-data: ['a, b', c&d]\n")
	b := []byte("epochs: &n 5\nseed: *n\nlr: 1e-3\nmodel: simplenet\nflip: false\n")
	want, err := Resolve(File("a", a), File("b", b))
	if err != nil {
		t.Fatal(err)
	}
	merged, err := MergeFiles([]string{"a", "empty", "b"}, [][]byte{a, nil, b})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := Resolve(File("merged", merged)); err != nil || got != want {
		t.Errorf("%s differs in %q, %v", merged, want.Changes(got), err)
	}
}

func TestTimmNamesExist(t *testing.T) {
	for torchvision, timm := range torchvisionNames() {
		if TimmName(torchvision) == "" {
			t.Errorf("%s is not in timmModels", timm)
		}
	}
	for _, name := range []string{"", "vgg", "net.safetensors", "model.pth", "timm/resnet34.a1_in1k"} {
		if got := TimmName(name); got != "" {
			t.Errorf("%q is taken for %s", name, got)
		}
	}
}
