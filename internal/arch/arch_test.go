package arch

import (
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]Net{
		"wrn-34-10":                        {Family: WRN, Depth: 34, Width: 10},
		"dm-wrn-106-16-silu":               {Family: DMWRN, Depth: 106, Width: 16, SiLU: true},
		"preactresnet18-rawskip-nobn-silu": {Family: PreAct, Depth: 18, RawSkip: true, NoBN: true, SiLU: true},
		"resnet110":                        {Family: ResNet, Depth: 110},
	} {
		if got, ok := Parse(text); !ok || got != want {
			t.Errorf("%s: got %+v, %t; want %+v", text, got, ok, want)
		}
	}
	for _, text := range Examples() {
		if _, ok := Parse(text); !ok {
			t.Errorf("Parse rejected the example %s", text)
		}
	}
	// resnet18 has its own entry in the table of models; resnet152 is 6n+2 too, but means the ImageNet network.
	invalid := strings.FieldsSeq("wrn wrn-28 wrn-32-10 wrn-4-1 wrn-28-0 wrn-028-10 wrn-28-21 wrn-130-1 wrn-28-99999999999999999999 " +
		"wrn-28-10-nobn WRN-28-10 resnet18 resnet152 preactresnet34 preactresnet18-silu-nobn dm-preactresnet18-rawskip dm-resnet110")
	for text := range invalid {
		if got, ok := Parse(text); ok {
			t.Errorf("%s: got %+v, want a rejection", text, got)
		}
	}
}
