package reading_test

import (
	"fmt"
	"reflect"
	"testing"

	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

func TestFilterSyntax(t *testing.T) {
	want := []reading.Clause{{Field: "a=b", Values: []string{"x,y", `z\;`}, Excludes: true}, {Field: "site", Values: []string{""}, Excludes: false}}
	if got, err := reading.ParseFilter(reading.FormatFilter(want)); err != nil || fmt.Sprintf("%#v", got) != fmt.Sprintf("%#v", want) {
		t.Errorf("got %#v, %v; want %#v", got, err, want)
	}
	dir := layouttest.WriteLayout(t, "{class}/{i}.png")
	for c, want := range map[reading.Choices]string{
		{Filter: "mask"}: "invalid filter", {Filter: "sight=a"}: `no column "sight"`, {Filter: "folder1=owl"}: "leaves no images",
		{SplitValues: "0=later"}: "invalid split value",
	} {
		_, err := layout.Open(t.Context(), dir, reading.Options{Choices: c})
		datatest.WantError(t, err, want)
	}
}

// A run records its filter as text, which must select the same images when it is read again.
func FuzzFilter(f *testing.F) {
	for _, text := range []string{"suffix!=mask;site=a,b", `meta.csv:a\=b=x\,y,\\;c=`, " a != b , c ", "ok! =1", "\r="} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		filter, err := reading.ParseFilter(text)
		if err != nil {
			return
		}
		if again, err := reading.ParseFilter(reading.FormatFilter(filter)); err != nil || !reflect.DeepEqual(again, filter) {
			t.Errorf("%#v is read again as %#v, %v", filter, again, err)
		}
	})
}
