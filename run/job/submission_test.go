package job

import (
	"encoding/json"
	"testing"
)

func TestQueuedJobOfAnEarlierReleaseLosesItsGuards(t *testing.T) {
	const stored = `{"conv":"library (upgrade the cluster for --validate-every --drop-last)","drop-last":true,
		"adversarial":"training-method (upgrade the cluster)"}`
	var s Spec
	if err := json.Unmarshal([]byte(stored), &s); err != nil {
		t.Fatal(err)
	}
	if s.Conv != ConvLibrary {
		t.Errorf("got --conv %q, want %s", s.Conv, ConvLibrary)
	}
	if s.Adversarial != AdversarialNone {
		t.Errorf("got --adversarial %q, want %s", s.Adversarial, AdversarialNone)
	}
}
