package job

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
)

func TestReadClassWeightsFormats(t *testing.T) {
	for name, content := range map[string]string{
		"spaces":       "living room 1.5\nroom 1 2\nbeach  0\n",
		"tabs":         "\ufeffliving room\t1.5\r\nroom 1\t2\r\nbeach\t0\r\n",
		"commas":       "class,weight\nliving room,1.5\nroom 1, 2\n\n\"beach\",0",
		"semicolons":   "class;weight\nliving room;1,5\nroom 1;2\nbeach;0\n",
		"YAML":         "---\n# rooms count more\nliving room: 1.5\n'room 1': 2\n\"beach\": 0\n",
		"a table":      ",class,weight\n0,living room,1.5\n1,room 1,2\n2,beach,0\n",
		"more columns": "Weights of June\nid,weight,Class Name,images\n1,1.5,living room,10\n2,2,room 1,7\n3,0,beach,9\n",
		"empty cells":  "living room;1,5;;\n;;;\nroom 1;2;;\nbeach;0;;\n",
		"UTF-16":       "\xff\xfel\x00i\x00v\x00i\x00n\x00g\x00 \x00r\x00o\x00o\x00m\x00\t\x001\x00.\x005\x00\n\x00r\x00o\x00o\x00m\x00 \x001\x00\t\x002\x00\n\x00b\x00e\x00a\x00c\x00h\x00\t\x000\x00",
		"an object":    ` {"living room": 1.5, "room 1": 2, "beach": 0}`,
		"canonical":    `{"beach":0,"living room":1.5,"room 1":2}`,
	} {
		got, err := ReadClassWeights("w.txt", []byte(content))
		if want := `{"beach":0,"living room":1.5,"room 1":2}`; err != nil || got != want {
			t.Errorf("%s: got %s, %v; want %s", name, got, err, want)
		}
	}
}

func TestReadClassWeightsRejectsInvalidFiles(t *testing.T) {
	for _, c := range []struct{ content, want string }{
		{"", "no weights found"},
		{"weight\n", "no weights found"},
		{"beach 1\nforest\n", `line 2, "forest": expected a class and its weight`},
		{"beach 1\n\nbeach 2\n", `line 3: duplicate class "beach"`},
		{"beach -1\n", `class "beach" has weight -1: must be finite and at least 0`},
		{"beach NaN\n", `class "beach" has weight NaN`},
		{"beach 1e99\n", `class "beach" has weight 1e+99`},
		{"1.5\n", `line 1, "1.5": expected a class and its weight`},
		{`{"beach": "much"}`, "expected balanced, a file, or a JSON object"},
	} {
		if _, err := ReadClassWeights("w.txt", []byte(c.content)); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), "w.txt") {
			t.Errorf("%q: got %v, want %q", c.content, err, c.want)
		}
	}
}

func TestReadClassWeightsSizeLimit(t *testing.T) {
	var lines strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&lines, "class %d\t1\n", i)
	}
	if _, err := ReadClassWeights("w.txt", []byte(lines.String())); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "weights of 5000 classes take") {
		t.Errorf("got %v, want an error about the size limit", err)
	}
}

// The numbers are those of sklearn.utils.class_weight.compute_class_weight("balanced", classes=[0, 1, 2], y=[0]*6 + [1]*3 + [2]).
func TestBalancedWeightsMatchScikitLearn(t *testing.T) {
	got, err := Spec{ClassWeights: WeightsBalanced}.ResolveClassWeights([]string{"a", "b", "c"}, []int{6, 3, 1})
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []float64{0.55555556, 1.11111111, 3.33333333} {
		if math.Abs(float64(got[i])-want) > 1e-6 {
			t.Errorf("class %d: got weight %g, want %g", i, got[i], want)
		}
	}
}

func TestClassWeightsMustMatchClasses(t *testing.T) {
	classes, images := []string{"beach", "forest", "room 1"}, []int{5, 5, 0}
	got, err := Spec{ClassWeights: `{"room 1":3,"beach":1,"forest":2}`}.ResolveClassWeights(classes, images)
	if err != nil || got[0] != 1 || got[1] != 2 || got[2] != 3 {
		t.Errorf("got %v, %v; want 1, 2, 3", got, err)
	}
	if got, err := (Spec{ClassWeights: `{"2":3,"0":1,"1":2}`}).ResolveClassWeights(classes, images); err != nil || got[0] != 1 || got[2] != 3 {
		t.Errorf("by number: got %v, %v; want 1, 2, 3", got, err)
	}
	for _, c := range []struct{ value, classes string }{
		{`{"1":1,"2":2,"3":3}`, "c b a"}, {`{"1":1,"2.0":2,"3":3}`, "0 1 2"}, {`{"0":1,"1":2,"2":3}`, "1 2 3"}, {`{"2":1,"0":2,"1":3}`, "2 0 1"},
		{`{"BEACH":1,"cafe\u0301":2,"Sea":3}`, "beach café sea"}, {`{"a":1,"A":2,"B":3}`, "a A b"},
	} {
		if got, err := (Spec{ClassWeights: c.value}).ResolveClassWeights(strings.Fields(c.classes), images); err != nil || fmt.Sprint(got) != "[1 2 3]" {
			t.Errorf("%s for %s: got %v, %v; want 1, 2, 3", c.value, c.classes, got, err)
		}
	}
	if got, err := (Spec{}).ResolveClassWeights(classes, images); got != nil || err != nil {
		t.Errorf("without weights: got %v, %v", got, err)
	}
	for value, want := range map[string]string{
		WeightsBalanced:                             `class "room 1" has no training image`,
		`{"beach":1}`:                               `no weight for classes "forest", "room 1": every class needs one`,
		`{"beach":1,"forest":1}`:                    `no weight for class "room 1"`,
		`{"beach":1,"wood":1,"room 1":1}`:           `no weight for class "forest", and a weight for unknown class "wood": `,
		`{"beach":1,"forest":1,"room 1":1,"sea":1}`: `a weight for unknown class "sea": `,
		`{"beach":0,"forest":0,"room 1":1}`:         "all weights are 0",
		`{"1":1,"2":1,"4":1}`:                       `no weight for class "0", and a weight for unknown class "4"`,
		`x`:                                         "--class-weights",
	} {
		if _, err := (Spec{ClassWeights: value}).ResolveClassWeights(classes, images); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", value, err, want)
		}
	}
}
