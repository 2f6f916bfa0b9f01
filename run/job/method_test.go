package job

import (
	"strings"
	"testing"
)

func resolveMethodJob(t *testing.T, options string) Spec {
	t.Helper()
	s, err := Resolve(File("test", []byte("data: d\ntraining-method: m.py:f\n"+options)))
	if err == nil {
		err = s.Validate()
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestMethodReplacesTheRecipesLoss(t *testing.T) {
	if s := resolveMethodJob(t, "augment: strong"); s.Mixup*s.Cutmix*s.LabelSmoothing == 0 || s.MeasuresRobustness() {
		t.Errorf("mixup %g, cutmix %g, label smoothing %g, %d held-out images; want the recipe's", s.Mixup, s.Cutmix, s.LabelSmoothing, s.AdvWatchImages)
	}
	if s := resolveMethodJob(t, "recipe: finetune\ninit: weights.pth"); s.LinearProbe {
		t.Error("a linear probe takes the method's first epoch")
	}
	if s := resolveMethodJob(t, "adv-watch-images: 10\nadv-norm: l2"); !s.MeasuresRobustness() || s.AdvEps != defaultEpsL2 {
		t.Errorf("held-out images are attacked with eps %q, want %s", s.AdvEps, defaultEpsL2)
	}
}

func TestBestMetricConflictsWithAMethodsHeldOutImages(t *testing.T) {
	s, err := Resolve(File("test", []byte("data: d\ntraining-method: m.py:f\nadv-watch-images: 10\nbest-metric: macro-f1")))
	if err == nil {
		err = s.Validate()
	}
	if err == nil || !strings.Contains(err.Error(), "--adv-watch-images 0") {
		t.Errorf("got %v, want a conflict with --adv-watch-images", err)
	}
}

func TestMethodAndTeacherAreIdentifiedByContent(t *testing.T) {
	s := resolveMethodJob(t, "teacher: a\nmethod-sha256: m\nteacher-sha256: t")
	moved, otherMethod, otherTeacher := s, s, s
	moved.TrainingMethod, moved.Teacher, otherMethod.MethodSHA256, otherTeacher.TeacherSHA256 = "n.py:f", "b", "n", "u"
	for i, other := range []Spec{moved, otherMethod, otherTeacher} {
		differs := i > 0
		if (s.Fingerprint(nil, nil) != other.Fingerprint(nil, nil)) != differs || (len(s.Changes(other)) > 0) != differs {
			t.Errorf("job %d: changes %v; want it to differ: %v", i, s.Changes(other), differs)
		}
	}
}
