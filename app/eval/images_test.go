package eval

import (
	"slices"
	"strings"
	"testing"

	"mp/data/datatest"
)

func TestFindClass(t *testing.T) {
	s := Session{Classes: []string{"abbey", "hot_spring", "Bar", "bar"}}
	for text, want := range map[string]int{"abbey": 0, "Abbey": 0, "hot spring": 1, "HOT_SPRING": 1, "Bar": 2, "bar": 3, "2": 2} {
		if got, err := s.FindClass("targeted", text, 4); got != want || err != nil {
			t.Errorf("%s is %d, %v; want %d", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"BAR":    "it matches Bar and bar",
		"abbeys": "--targeted abbeys: unknown class: use one of the model's 4 class names, such as abbey",
		"4":      "below 4",
	} {
		_, err := s.FindClass("targeted", text, 4)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "%!") {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

// If the images are sorted by class, Limit samples from every class.
func TestLimit(t *testing.T) {
	for _, c := range []struct {
		labels []int
		n      int
		want   []int32
	}{
		{[]int{0, 0, 0, 0, 1, 1, 2, 2}, 4, []int32{0, 2, 4, 6}},
		{[]int{0, 0, 0, 0, 1, 1, 2, 2}, 9, []int32{0, 1, 2, 3, 4, 5, 6, 7}},
		{[]int{0, 0, 0, 1, 1, 1, 2, 2, 2}, 3, []int32{0, 3, 6}},
		{[]int{0, 2, 0, 1, 1, 1, 0, 2, 2}, 3, []int32{0, 1, 2}},
		{[]int{2, 0, 1, 1}, 2, []int32{0, 1}},
		{[]int{-1, -1, -1}, 2, []int32{0, 1}},
	} {
		var s Session
		for i, label := range c.labels {
			s.Images = append(s.Images, Image{Label: label, ID: int32(i)})
		}
		s.Limit(c.n)
		var got []int32
		for _, m := range s.Images {
			got = append(got, m.ID)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%d of %v: got %v, want %v", c.n, c.labels, got, c.want)
		}
	}
}

func TestMissingLabelsAreCounted(t *testing.T) {
	labeled := Image{Name: "a.png", Label: 0}
	unlabeled := Image{Name: "b.png", Label: -1}
	if err := requireLabels([]Image{labeled}, "set"); err != nil {
		t.Error(err)
	}
	datatest.WantError(t, requireLabels([]Image{unlabeled}, "set"), "the images in set have no labels")
	datatest.WantError(t, requireLabels([]Image{labeled, unlabeled, labeled}, "set"), "1 image without a label among 3, such as b.png")
}
