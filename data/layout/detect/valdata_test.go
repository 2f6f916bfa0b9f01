package detect_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
)

// listValidationNumbers returns the sorted numbers in the names of the validation images.
func listValidationNumbers(t *testing.T, root *layout.Root) (numbers []int) {
	t.Helper()
	entries, err := root.Entries(data.Val)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		n, err := strconv.Atoi(naming.Number.FindString(filepath.Base(e.Name)))
		if err != nil {
			t.Fatal(err)
		}
		if got, want := root.Classes()[e.Label], []string{"cat", "dog", "ox"}[n%3]; got != want {
			t.Errorf("%s is a %s, want %s", e.Name, got, want)
		}
		numbers = append(numbers, n)
	}
	slices.Sort(numbers)
	return numbers
}

func TestValDataOfSeveralSplitsGivesItsValidationSplit(t *testing.T) {
	const images = "images/v{i}.png\n"
	const withColumn = images + "labels.csv:image,label,split:v{i}.png,{class},{split}"
	const withBits = images + "labels.csv:image,label,fold:v{i}.png,{class},{bit}"
	const withTwoColumns = images + "labels.csv:image,label,split,is_valid:v{i}.png,{class},{split},{bit}"
	val := []int{9, 10, 11, 21, 22, 23}
	ones := []int{3, 4, 5, 9, 10, 11, 15, 16, 17, 21, 22, 23}
	var all []int
	for i := range 24 {
		all = append(all, i)
	}
	others := slices.DeleteFunc(slices.Clone(all), func(i int) bool { return slices.Contains(val, i) })

	for name, c := range map[string]struct {
		layout   string
		path     string // of --val-data, in the layout
		choices  reading.Choices
		without  reading.Revisions
		want     []int
		question string
	}{
		"column":                  {layout: withColumn, want: val},
		"table":                   {layout: withColumn, path: "labels.csv", want: val},
		"Boolean column":          {layout: images + "labels.csv:image,label,is_valid:v{i}.png,{class},{bit}", want: ones},
		"only a test split":       {layout: images + "labels.csv:image,label,is_test:v{i}.png,{class},{bit}", want: ones},
		"table of splits":         {layout: "{class}/v{i}.png\nsplits.csv:image,split:{class}/v{i}.png,{split}", want: val},
		"splits in classes":       {layout: "{class}/{split}/v{i}.png", want: val},
		"split folders and table": {layout: "{split}/v{i}.png\nlabels.csv:image,label:{split}/v{i}.png,{class}", want: val},
		"one split":               {layout: images + "labels.csv:image,label,split:v{i}.png,{class},train", want: all},
		"table divided anew":      {layout: images + "val_1.csv:image,label,split:v{i}.png,{class},{split}", path: "val_1.csv", want: all},
		"folder divided anew":     {layout: "test/{class}/{split}/v{i}.png", path: "test", want: all},
		"table of any folder":     {layout: "{split}/v{i}.png\nkept.csv:image,label:{split}/v{i}.png,{class}", path: "kept.csv", want: all},
		"disabled":                {layout: withColumn, choices: reading.Choices{SplitColumn: reading.None}, want: all},
		"released run":            {layout: withColumn, without: reading.LatestRevisions, want: all},
		"two columns":             {layout: withTwoColumns, question: "--split-column is_valid"},
		"one of two columns":      {layout: withTwoColumns, choices: reading.Choices{SplitColumn: "is_valid"}, want: ones},
		"folds":                   {layout: withBits, choices: reading.Choices{SplitColumn: "fold", SplitValues: "1=val,*=train"}, want: ones},
		"swapped values":          {layout: withColumn, choices: reading.Choices{SplitColumn: "split", SplitValues: "train=val,val=train"}, want: others},
	} {
		t.Run(name, func(t *testing.T) {
			dir := layouttest.WriteEmptyFiles(t, "cat/a.png", "dog/b.png", "ox/c.png")
			c.choices.ValData = filepath.Join(layouttest.WriteLayout(t, c.layout), c.path)
			root, err := layout.Open(t.Context(), dir, reading.Options{Choices: c.choices, Without: c.without})
			if c.question != "" {
				datatest.WantError(t, err, c.question)
				return
			}
			if err != nil {
				t.Fatal(err)
			}

			if got := listValidationNumbers(t, root); !slices.Equal(got, c.want) {
				t.Errorf("validation images: got %v, want %v", got, c.want)
			}
			if got, want := layouttest.DescribeCounts(root), fmt.Sprint("[cat dog ox] 3 ", len(c.want)); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

func TestSplitFlagsOfTheTrainingTableLeaveValDataComplete(t *testing.T) {
	const table = "labels.csv:image,label,fold:v{i}.png,{class},{bit}"
	dir := layouttest.WriteLayout(t, "images/v{i}.png\n"+table)
	other := layouttest.WriteLayout(t, "images/v{i}.png=other\n"+table)
	root, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{ValData: other, SplitColumn: "fold", SplitValues: "1=val,*=train"}})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := layouttest.DescribeCounts(root), "[cat dog ox] 12 24"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
