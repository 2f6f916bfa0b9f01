package naming

import (
	"strings"
	"testing"

	"mp/data"
)

func TestMisspeltSplits(t *testing.T) {
	for want, names := range map[data.Split]string{
		data.Train: "trian Traning trainning", data.Val: "vaild vaildation valdation validetion", data.Test: "tset tesing",
		"": "raining trailing brain trail tasting resting text tent tests valuation variation",
	} {
		for name := range strings.FieldsSeq(names) {
			if got := GuessMisspeltSplit(name); got != want {
				t.Errorf("%s: got %q, want %q", name, got, want)
			}
		}
	}
}
