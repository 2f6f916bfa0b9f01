package imagenet

import (
	"slices"
	"strconv"
	"testing"
)

func TestClassesMatchPublishedLists(t *testing.T) {
	for name, c := range map[string]struct{ got, want any }{
		"sorted IDs":     {slices.IsSorted(IDs()), true},
		"distinct names": {len(slices.Compact(slices.Sorted(slices.Values(Names())))), Classes},
		"devkit labels":  {len(table().byDevkitLabel), Classes},
		"ID":             {Find("n02123045"), 281},
		"name":           {Find("tabby"), 281},
		"first label":    {FindDevkitLabel("1"), "n02119789"},
	} {
		t.Run(name, func(t *testing.T) {
			if c.got != c.want {
				t.Errorf("got %v, want %v", c.got, c.want)
			}
		})
	}
}

func TestRespell(t *testing.T) {
	synonyms, swapped, numbers := Names(), Names(), make([]string, Classes)
	for i := range Classes {
		synonyms[i], numbers[i] = synonyms[i]+", synonym", strconv.Itoa(i)
	}
	synonyms[134], synonyms[517] = "crane", "crane (517)"
	swapped[0], swapped[1] = swapped[1], swapped[0]
	reworded := Names()
	for i := 1; i < Classes; i += 4 {
		reworded[i] += " animal"
	}
	reworded[836] = "sunglasses"
	reworded[837] = "sunglasses (837)"
	subset := []string{"n01443537", "n02123045"}
	for name, c := range map[string]struct {
		model, dataset, want []string
		assumesOrder         bool
	}{
		"timm":                        {Names(), IDs(), IDs(), false},
		"transformers on a subset":    {synonyms, subset, IDs(), false},
		"reworded for prompts":        {reworded, IDs(), IDs(), false},
		"English dataset":             {IDs(), synonyms, synonyms, false},
		"two English spellings":       {Names(), synonyms, synonyms, false},
		"numbers sorted as text":      {Names(), slices.Sorted(slices.Values(numbers)), numbers, true},
		"trained on numbers":          {numbers, subset, IDs(), true},
		"unnamed on a subset":         {nil, subset, IDs(), true},
		"unnamed on all classes":      {nil, IDs(), nil, false},
		"unnamed on other classes":    {nil, []string{"n01443537", "cat"}, nil, false},
		"a few English names":         {IDs(), []string{"mouse", "crane"}, IDs(), false},
		"a few numbers":               {Names(), numbers[:10], Names(), false},
		"names in another order":      {swapped, IDs(), swapped, false},
		"model of a subset on number": {subset, numbers, subset, false},
	} {
		t.Run(name, func(t *testing.T) {
			got, assumesOrder := Respell(c.model, Classes, c.dataset)
			if !slices.Equal(got, c.want) {
				t.Errorf("got %q..., want %q...", got[:min(3, len(got))], c.want[:min(3, len(c.want))])
			}
			if assumesOrder != c.assumesOrder {
				t.Errorf("assumesOrder is %t", assumesOrder)
			}
		})
	}
}
