package metrics

import (
	"strings"
	"testing"
)

func TestEpochTableOfUnsupervisedRunHasNoAccuracy(t *testing.T) {
	rows := EpochTable([]Epoch{{Epoch: 1, Loss: 2, Seconds: 3, ImagesPerSecond: 4}}, []Validation{{Epoch: 1, Loss: 5}}, true)
	if got, want := strings.Join(rows[1], ","), "1,2,,,3,4,5,,,"; got != want {
		t.Errorf("got the row %q, want %q", got, want)
	}
}
