package report

import (
	"bytes"
	"strings"
	"testing"

	"mp/run/checkpoint"
	"mp/run/result"
)

func TestAttacksNameTheirConditions(t *testing.T) {
	for settings, want := range map[string]string{
		`"smoothing": {"sigma": 0.25}`: "smoothing (sigma 0.25)",
		`"mean": [0, 0, 0]`:            "mean [0 0 0]",
	} {
		t.Run(want, func(t *testing.T) {
			dir := copyTestRun(t)
			attacks := append(newRecordedAttack("bim", 0xff, 0x0f), newRecordedAttack("square", 0xff, 0x0f)...)
			for i, a := range attacks {
				attacks[i].Row = bytes.Replace(a.Row, []byte(`"weights"`), []byte(settings+`, "weights"`), 1)
			}
			writeRecord(t, dir, result.Record{Weights: checkpoint.WeightsBest, Checkpoint: saveBest(t, dir, 40), Attacks: attacks})

			page, _ := readEverything(t, dir)
			wantText(t, page, "\nbim, "+want+" | 0.3")
			isDeterministic := want == "mean [0 0 0]" // a random classifier has no worst case
			if got := strings.Contains(page, "bim + square, "+want); got != isDeterministic {
				t.Errorf("the page has a worst case: %t, want %t", got, isDeterministic)
			}
		})
	}
}
