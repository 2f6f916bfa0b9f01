package result

import (
	"encoding/json"
	"fmt"
	"testing"
)

func FuzzParseAttack(f *testing.F) {
	f.Add(`{"images":9,"settings":{"images_sha256":"i","checkpoint_sha256":"w","weights":"best"}}`, []byte{0xff, 0xff})
	f.Fuzz(func(t *testing.T, row string, set []byte) {
		a, err := ParseAttack(RecordedAttack{Row: json.RawMessage(row), Clean: set, Attacked: set})
		if err != nil || !a.HasOutcomes() {
			return
		}
		if accuracy := ComputeRobust(a); !(0 <= accuracy && accuracy <= 100) {
			t.Errorf("got an accuracy of %g", accuracy)
		}
	})
}

func TestRobustAccuracyOfEveryRelease(t *testing.T) {
	// Of eight images, six are correct before the attack. Five are after it, of which three were before.
	const released = `"images": 8, "clean_top1": 75, "top1": 62.5, "success": 50`
	outcomes := RecordedAttack{Clean: ImageSet{0b11111100}, Attacked: ImageSet{0b11100011}}
	for _, c := range []struct {
		name, row string
		recorded  RecordedAttack
		want      string // top1, robust and attacked
	}{
		{"outcomes", `"attack": "pgd", ` + released, outcomes, "37.5 37.5 62.5"},
		{"course", `"attack": "course", ` + released, outcomes, "62.5 37.5 62.5"},
		{"random predictions", `"diagnostics": {"randomised": true}, ` + released, outcomes, "62.5 62.5 62.5"},
		{"point of a curve", `"attack": "pgd", ` + released, RecordedAttack{}, "37.5 37.5 62.5"},
		{"point with a target", `"settings": {"goal": "cat"}, ` + released, RecordedAttack{}, "62.5 NaN 62.5"},
		{"new point with a target", `"settings": {"goal": "cat"}, "top1": 25, "robust_top1": 25, "attacked_top1": 50`, RecordedAttack{}, "25 25 50"},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.recorded.Row = json.RawMessage("{" + c.row + "}")
			a, err := ParseAttack(c.recorded)
			if err != nil {
				t.Fatal(err)
			}
			if got := fmt.Sprint(a.Top1, a.RobustAccuracy(), a.Attacked); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestSelectedImagesHaveTheirOwnAccuracies(t *testing.T) {
	all := Attack{AttackRow: AttackRow{Images: 10}, CorrectBefore: ImageSet{0b11000000, 0b01000000}, CorrectAfter: ImageSet{0b00100000, 0b01000000}}
	a := all.Select([]int{0, 1, 2, 9})
	if got, want := fmt.Sprint(a.Clean1, *a.Robust, a.Attacked), "75 25 50"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
