package naming

import "testing"

func TestClassName(t *testing.T) {
	for category, want := range map[string]string{
		"/a/abbey": "abbey", "/a/apartment_building/outdoor": "apartment_building/outdoor",
		"synth_000": "synth_000", "/": "", "ab/c": "ab/c", "/a/": "a/",
	} {
		if got := ClassName(category); got != want {
			t.Errorf("%s: got %q, want %q", category, got, want)
		}
	}
}
