package miniplaces

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout/naming"
)

func TestParseList(t *testing.T) {
	got, err := ParseList(strings.NewReader("\ufefftrain/a/abbey/1.jpg 0\r\n\n  val/with space.jpg\t 2 \nx/y.jpg 1"), 3, true)
	if err != nil {
		t.Fatal(err)
	}
	want := []data.Entry{{Name: "train/a/abbey/1.jpg", Label: 0}, {Name: "val/with space.jpg", Label: 2}, {Name: "x/y.jpg", Label: 1}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	got, err = ParseList(strings.NewReader("test/1.jpg\ntest/2.jpg 1\n"), 3, false)
	if want = []data.Entry{{Name: "test/1.jpg", Label: -1}, {Name: "test/2.jpg", Label: 1}}; err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

func TestParseListRefuses(t *testing.T) {
	for text, want := range map[string]string{
		"a.jpg 0\nb.jpg 3\n":               "line 2: label 3 of b.jpg: categories.txt has 3 classes, 0 to 2",
		"a.jpg -1":                         "line 1: label -1",
		"a.jpg":                            "line 1: expected `path label`",
		"a.jpg x":                          "line 1: expected `path label`",
		"a.jpg 1.0":                        "line 1: expected `path label`",
		"a.jpg 99999999999999999999":       "line 1: expected `path label`",
		"../a.jpg 0":                       "is outside the",
		"/etc/passwd 0":                    "is outside the",
		"x/../../a.jpg 0":                  "is outside the",
		". 0":                              "is outside the",
		"./x//y 0":                         `write it as "x/y"`,
		"a\x00b 0":                         "control character",
		strings.Repeat("a", 5000) + ".jpg": "line 1 is longer",
	} {
		_, err := ParseList(strings.NewReader(text), 3, true)
		datatest.WantError(t, err, want)
		if !errors.Is(err, data.ErrData) {
			t.Errorf("%q: error %v is not ErrData", text, err)
		}
	}
}

func TestParseCategories(t *testing.T) {
	got, err := ParseCategories(strings.NewReader("/b/beach 1\n/a/abbey 0\nsynth 002 2\n"))
	if want := []string{"/a/abbey", "/b/beach", "synth 002"}; err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
	for text, want := range map[string]string{
		"": "the file is empty", "a": "line 1: expected `name id`", "a b": "line 1: expected `name id`",
		"a 1":      "line 1: id 1 of a: 1 classes have ids 0 to 0",
		"a 0\nb 0": "line 2: id 0 of b is already used by a", "a 0\na 1": "line 2: a is listed twice", "a 0\nb -1": "line 2: id -1",
	} {
		_, err := ParseCategories(strings.NewReader(text))
		datatest.WantError(t, err, want)
		if !errors.Is(err, data.ErrData) {
			t.Errorf("%q: error %v is not ErrData", text, err)
		}
	}
}

// FuzzList checks that any list gives either ErrData or entries that round-trip.
func FuzzList(f *testing.F) {
	f.Add("train/a/abbey/00000001.jpg 0\nval/1.jpg 99\n", 100, true)
	f.Add("test/00000001.jpg\n", 3, false)
	f.Add("\ufeffa b c.jpg\t7\r\n./x//y 0", 8, true)
	f.Add("/a/abbey 0\n/b/beach 1\n", 2, true)
	f.Add("\ufeff 0 0", 12, true)
	f.Add("a,,0", 1, true)
	f.Fuzz(func(t *testing.T, text string, classes int, labels bool) {
		entries, err := ParseList(strings.NewReader(text), classes, labels)
		if err != nil && !errors.Is(err, data.ErrData) {
			t.Errorf("error %v is not ErrData", err)
		}
		var again strings.Builder
		for _, e := range entries {
			isOutOfRange, lacksLabel := e.Label >= 0 && int(e.Label) >= classes, e.Label < 0 && labels
			if isOutOfRange || lacksLabel || data.CheckName(e.Name) != nil {
				t.Errorf("entry %q passes with %d classes", e, classes)
			}
			format := "\"%s\",%d\n" // keeps a final comma in the name
			if strings.Trim(e.Name, `"`) != e.Name {
				format = "%s %d\n"
			}
			fmt.Fprintf(&again, format, e.Name, e.Label)
		}
		if labels && err == nil {
			reread, err := ParseList(strings.NewReader(again.String()), classes, true)
			if err != nil || !reflect.DeepEqual(entries, reread) {
				t.Errorf("read %v, then %v, %v", entries, reread, err)
			}
		}
		names, err := ParseCategories(strings.NewReader(text))
		if err != nil && !errors.Is(err, data.ErrData) {
			t.Errorf("error %v is not ErrData", err)
		}
		for _, n := range names {
			if len(naming.ClassName(n)) > len(n) {
				t.Errorf("class of %q is %q, longer than it", n, naming.ClassName(n))
			}
		}
	})
}

func TestClassLimitOfCategories(t *testing.T) {
	var text strings.Builder
	for i := range naming.MaxClasses + 1 {
		fmt.Fprintf(&text, "c%d %[1]d\n", i)
	}
	_, err := ParseCategories(strings.NewReader(text.String()))
	datatest.WantError(t, err, "the limit is 100000 classes")
}
