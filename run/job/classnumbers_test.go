package job

import (
	"maps"
	"testing"
)

func TestClassNumbersRoundTrip(t *testing.T) {
	classes := []string{"c", "a", "b"}
	want := map[int]string{1: "c", 2: "a", 7: "b"}
	s := Spec{ClassNumbers: FormatClassNumbers(want, classes)}
	if s.ClassNumbers != "1-2,7" {
		t.Errorf("got %q, want 1-2,7", s.ClassNumbers)
	}
	if got := s.ClassOfNumber(classes); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}

	for _, text := range []string{"", "1-2", "1-4", "3-1", "1,1,2", "x", "0-9223372036854775807"} {
		if got := (Spec{ClassNumbers: text}).ClassOfNumber(classes); got != nil {
			t.Errorf("%q gives %v, want nil", text, got)
		}
	}
}

func TestRecordsOfInputsDoNotDistinguishRuns(t *testing.T) {
	isOptional := func(o Option) bool { return o.Optional }
	got := Spec{ClassNumbers: "1-3", RelativeValData: "week2"}.ListValues(isOptional)
	if want := (Spec{}).ListValues(isOptional); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
