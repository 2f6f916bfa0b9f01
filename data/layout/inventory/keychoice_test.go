package inventory_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

const numCases = 24

// classOf returns the true class of a patient, or of an image in an array.
func classOf(i int) string { return []string{"cat", "dog", "ox"}[(i+i/4)%3] }

// listCases returns the numbers of the cases in order, or sorted by class, without the removed ones.
func listCases(isSorted bool, removed ...int) (cases []int) {
	for i := range numCases {
		if !slices.Contains(removed, i) {
			cases = append(cases, i)
		}
	}
	if isSorted {
		slices.SortStableFunc(cases, func(a, b int) int { return strings.Compare(classOf(a), classOf(b)) })
	}
	return cases
}

// formatCases returns a table. In row, {0} and {1} are the case, counted from that number, and {r0} and {r1} the row.
func formatCases(header, row string, cases []int) []byte {
	text := header + "\n"
	for r, i := range cases {
		fill := strings.NewReplacer("{0}", fmt.Sprint(i), "{1}", fmt.Sprint(i+1), "{r0}", fmt.Sprint(r), "{r1}", fmt.Sprint(r+1),
			"{class}", classOf(i), "{class of row}", classOf(r))
		text += fill.Replace(row) + "\n"
	}
	return []byte(text)
}

// encodeArray returns a .npy file with one image for each case.
func encodeArray() []byte {
	header := fmt.Sprintf("{'descr': '|u1', 'fortran_order': False, 'shape': (%d, 8, 8, 3), }\n", numCases)
	file := append([]byte("\x93NUMPY\x01\x00"), byte(len(header)), 0)
	file = append(file, header...)
	for i := range numCases * 8 * 8 * 3 {
		file = append(file, byte(i%251))
	}
	return file
}

// listLabels returns the class of each labelled image, by its name.
func listLabels(root *layout.Root) map[string]string {
	labels := map[string]string{}
	for _, split := range []data.Split{data.Train, data.Val} {
		entries, _ := root.Entries(split) // an absent split has none
		for _, e := range entries {
			labels[e.Name] = root.Classes()[e.Label]
		}
	}
	return labels
}

func TestPatientsKeepTheirLabels(t *testing.T) {
	names := map[string]func(patient, slice int) string{
		"prefixes":               func(p, s int) string { return fmt.Sprintf("images/%d_%d.png", p+1, s) },
		"folders":                func(p, s int) string { return fmt.Sprintf("images/%d/slice_%d.png", p+1, s) },
		"numbered in the folder": func(p, s int) string { return fmt.Sprintf("images/%d/%d.png", p+1, s+1) },
		"numbered throughout":    func(p, s int) string { return fmt.Sprintf("images/%d/%d.png", p+1, 3*p+s+1) },
	}
	for _, table := range [][2]string{
		{"patient_id,label", "{1},{class}"},
		{"listing_id,label", "{1},{class}"},
		{",patient_id,label", "{r0},{1},{class}"},
		{",patient_id,label", "{r1},{1},{class}"},
		{",patient,label", "{r0},{1},{class}"},
		{",id,label", "{r1},{1},{class}"},
		{"id,patient_id,label", "{r1},{1},{class}"},
	} {
		for style, nameImage := range names {
			t.Run(table[0]+" "+table[1]+" "+style, func(t *testing.T) {
				dir := t.TempDir()
				want := map[string]string{}
				for i := range 3 * numCases {
					name := nameImage(i/3, i%3)
					datatest.WriteFile(t, dir, name, layouttest.DrawImage(nil, i, ""))
					want[name] = classOf(i / 3)
				}
				datatest.WriteFile(t, dir, "labels.csv", formatCases(table[0], table[1], listCases(true)))

				root, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Labels: "labels.csv:label"}})
				if err != nil {
					t.Fatal(err)
				}
				if got := listLabels(root); !maps.Equal(got, want) {
					t.Errorf("got %v, want %v", got, want)
				}
			})
		}
	}
}

func TestArraysKeepTheirLabels(t *testing.T) {
	for name, c := range map[string]struct {
		header, row string
		isSorted    bool
		removed     []int
		lastRow     string
		ignore      string
		without     reading.Revisions
		mention     string // in the summary or the warnings
		wantErr     string
	}{
		"from 0":             {header: "id,label", row: "{0},{class}", isSorted: true, mention: "counted from 0"},
		"from 1":             {header: "id,label", row: "{1},{class}", mention: "counted from 1"},
		"from 1 and sorted":  {header: "id,label", row: "{1},{class}", isSorted: true, mention: "--ignore labels.csv:id"},
		"from 1 with a gap":  {header: "id,label", row: "{1},{class}", removed: []int{3}},
		"without the last":   {header: "id,label", row: "{1},{class}", removed: []int{23}, wantErr: "from 0 or from 1"},
		"without the first":  {header: "id,label", row: "{0},{class}", removed: []int{0}, wantErr: "from 0 or from 1"},
		"with an empty row":  {header: "id,label", row: "{1},{class}", removed: []int{23}, lastRow: "24,"},
		"with row numbers":   {header: ",id,label", row: "{r0},{0},{class}", removed: []int{3, 7}},
		"with patients":      {header: ",patient_id,label", row: "{r0},{0},{class of row}", isSorted: true, mention: "patient_id matches too"},
		"saved again":        {header: ",Unnamed: 0,label", row: "{r0},{0},{class}", isSorted: true},
		"index reset":        {header: ",index,label", row: "{r0},{0},{class}", removed: []int{3, 7}},
		"floats":             {header: "id,label", row: "{0}.0,{class}", isSorted: true},
		"only row numbers":   {header: ",label", row: "{r0},{class}", removed: []int{23}, mention: "unless the removed rows were the last"},
		"no identifiers":     {header: "label,site", row: "{class},a", mention: "in order"},
		"ignored":            {header: "id,label", row: "{1},{class of row}", isSorted: true, ignore: "labels.csv:id"},
		"as in the releases": {header: "id,label", row: "{1},{class of row}", isSorted: true, without: reading.ResolvedColumns},
		"two identifiers":    {header: "id,source_id,label", row: "{0},{r0},{class}", isSorted: true, mention: "source_id matches too"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			datatest.WriteFile(t, dir, "images.npy", encodeArray())
			table := formatCases(c.header, c.row, listCases(c.isSorted, c.removed...))
			datatest.WriteFile(t, dir, "labels.csv", append(table, c.lastRow...))

			choices := reading.Choices{Labels: "labels.csv:label", Ignore: c.ignore}
			root, err := layout.Open(t.Context(), dir, reading.Options{Choices: choices, Without: c.without})
			if c.wantErr != "" {
				datatest.WantError(t, err, c.wantErr)
				return
			}
			if err != nil {
				t.Fatal(err)
			}

			want := map[string]string{}
			for _, i := range listCases(false, c.removed...) {
				want[fmt.Sprintf("images.npy/%d", i)] = classOf(i)
			}
			if got := listLabels(root); !maps.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
			if summary := strings.Join(append(root.Summary(), root.ListWarnings(reading.Options{})...), "\n"); !strings.Contains(summary, c.mention) {
				t.Errorf("got\n%s\nwant %q", summary, c.mention)
			}
		})
	}
}

func TestPandasTitlesAreNoRowOfTheFirstImage(t *testing.T) {
	for header, row := range map[string]string{"0,1": "{0}.png,{class}", ",0,1": "{r0},{0}.png,{class}", "0,1 ": "{0},{class}", ",0": "{0},{class}"} {
		header = strings.TrimSpace(header)
		dir := layouttest.WriteLayout(t, "images/{i}.png")
		datatest.WriteFile(t, dir, "labels.csv", formatCases(header, row, listCases(false)))
		root, err := layout.Open(t.Context(), dir, reading.Options{})
		if err != nil {
			t.Fatal(err)
		}
		if got, want := layouttest.DescribeCounts(root), "[cat dog ox] 24"; got != want {
			t.Errorf("%s: got %s, want %s", header, got, want)
		}
	}
}

func TestOneHotColumnsAreOfferedWithoutAFlagColumn(t *testing.T) {
	dir := layouttest.WriteLayout(t, "images/v{i}.png\nlabels.csv:file,cat,dog,ox,reviewed:v{i}.png,{hot},{bit}")
	root := layouttest.OpenWithAnswers(t, dir, "--label-column cat,dog,ox")
	if got, want := layouttest.DescribeCounts(root), "[cat dog ox] 24"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// writeNumberedImages writes three images for each case, numbered from first, and images.csv with the given header.
// It returns their labels.
func writeNumberedImages(t *testing.T, dir, header string, first int) map[string]string {
	labels := map[string]string{}
	table := header + "\n"
	for i := range 3 * numCases {
		name := fmt.Sprintf("images/%d.png", first+i)
		datatest.WriteFile(t, dir, name, layouttest.DrawImage(nil, i, ""))
		labels[name] = classOf(i / 3)
		table += fmt.Sprintf("%d,%d\n", first+i, i/3+1)
	}
	datatest.WriteFile(t, dir, "images.csv", []byte(table))
	return labels
}

func TestGroupsOfAnotherTableAreNoImageNumbers(t *testing.T) {
	for _, c := range []struct{ images, name, header, row string }{
		{"image_id,product_id", "products.csv", "product_id,category", "{1},{class}"},
		{"image_id,product_id", "products.csv", ",product_id,category", "{r0},{1},{class}"},
		{"id,patient_id", "patients.csv", "id,category", "{1},{class}"},
	} {
		t.Run(c.header, func(t *testing.T) {
			dir := t.TempDir()
			want := writeNumberedImages(t, dir, c.images, 1)
			datatest.WriteFile(t, dir, c.name, formatCases(c.header, c.row, listCases(true)))
			root, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Labels: c.name + ":category"}})
			if err != nil {
				t.Fatal(err)
			}
			if got := listLabels(root); !maps.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}

func TestSplitsOfPatientsApplyToAllTheirImages(t *testing.T) {
	train := listCases(false)[6:]
	val := listCases(false)[:6]
	for answer, files := range map[string]map[string][]byte{
		"--split-column splits.csv:split": {"splits.csv": slices.Concat(formatCases("patient_id,split", "{1},train", train), formatCases("", "{1},val", val)[1:])},
		"--split-column '*.csv'":          {"train.csv": formatCases("patient_id", "{1}", train), "val.csv": formatCases("patient_id", "{1}", val)},
		"--split-column '*_patients.txt'": {"train_patients.txt": formatCases("", "{1}", train)[1:], "val_patients.txt": formatCases("", "{1}", val)[1:]},
	} {
		t.Run(answer, func(t *testing.T) {
			dir := t.TempDir()
			table := "image,patient_id,label\n"
			var want []string
			for i := range 3 * numCases {
				name := fmt.Sprintf("images/%d.png", i+1)
				datatest.WriteFile(t, dir, name, layouttest.DrawImage(nil, i, ""))
				table += fmt.Sprintf("%s,%d,%s\n", name, i/3+1, classOf(i/3))
				if i/3 < len(val) {
					want = append(want, name)
				}
			}
			datatest.WriteFile(t, dir, "labels.csv", []byte(table))
			for name, content := range files {
				datatest.WriteFile(t, dir, name, content)
			}

			root := layouttest.OpenWithAnswers(t, dir, answer)
			entries, _ := root.Entries(data.Val) // an absent split differs from want
			var got []string
			for _, e := range entries {
				got = append(got, e.Name)
			}
			slices.Sort(got)
			slices.Sort(want)
			layouttest.WantStrings(t, "validation images", got, want...)
		})
	}
}

func TestRowNumbersLoseOnlyToABetterImageColumn(t *testing.T) {
	for name, c := range map[string]struct {
		header, row, answer string
		first               int // number of the first image
	}{
		"DICOM names":           {header: ",file,label", row: "{r0},{0}.dcm,{class}"},
		"R's row names":         {header: `"id" "label"`, row: `"{r1}" {1} "{class}"`, first: 1},
		"named after the index": {header: ",patient_id,label", row: "{0},{1},{class}", answer: "--image-column 1"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			want := map[string]string{}
			for i := range numCases {
				name := fmt.Sprintf("images/%d.png", c.first+i)
				datatest.WriteFile(t, dir, name, layouttest.DrawImage(nil, i, ""))
				want[name] = classOf(i)
			}
			datatest.WriteFile(t, dir, "labels.txt", formatCases(c.header, c.row, listCases(true)))

			answers := slices.DeleteFunc([]string{c.answer}, func(answer string) bool { return answer == "" })
			if got := listLabels(layouttest.OpenWithAnswers(t, dir, answers...)); !maps.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}

func TestArrayIsOfferedACapitalizedLabelTable(t *testing.T) {
	dir := t.TempDir()
	datatest.WriteFile(t, dir, "images.npy", encodeArray())
	datatest.WriteFile(t, dir, "Labels.csv", formatCases("Label", "{class}", listCases(false)))
	root := layouttest.OpenWithAnswers(t, dir, "--labels Labels.csv:Label")
	if got, want := layouttest.DescribeCounts(root), "[cat dog ox] 24"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestArrayTakesTheLabelsOfAPandasSeries(t *testing.T) {
	dir := t.TempDir()
	datatest.WriteFile(t, dir, "images.npy", encodeArray())
	datatest.WriteFile(t, dir, "labels.csv", formatCases("0", "{class}", listCases(false)))
	labels := listLabels(layouttest.OpenWithAnswers(t, dir, "--labels labels.csv:1"))
	for i := range numCases {
		if got := labels[fmt.Sprintf("images.npy/%d", i)]; got != classOf(i) {
			t.Errorf("image %d: got %q, want %q", i, got, classOf(i))
		}
	}
}

// In a sample of its rows, every column of this table seems to have distinct values.
func TestLongTableGroupsTheImages(t *testing.T) {
	const products = 2100
	dir := t.TempDir()
	images := []byte("image_id,product_id\n")
	categories := []byte("product_id,category\n")
	want := map[string]string{}
	for i := range 3 * products {
		name := fmt.Sprintf("images/%d.png", i+1)
		datatest.WriteFile(t, dir, name, nil)
		want[name] = classOf(i / 3)
		images = fmt.Appendf(images, "%d,%d\n", i+1, i/3+1)
	}
	for i := range products {
		categories = fmt.Appendf(categories, "%d,%s\n", i+1, classOf(i))
	}
	datatest.WriteFile(t, dir, "images.csv", images)
	datatest.WriteFile(t, dir, "products.csv", categories)

	root, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Labels: "products.csv:category"}})
	if err != nil {
		t.Fatal(err)
	}
	if got := listLabels(root); !maps.Equal(got, want) {
		t.Errorf("got %d labelled images, want %d with the labels of their products", len(got), len(want))
	}
}

func TestTablesOfImagesAreNotTakenForThoseOfPatients(t *testing.T) {
	for name, c := range map[string]struct {
		images, perPatient int
		header             string
		file, row          string // formats with the arguments image, patient and class
	}{
		"one image below each patient": {30, 1, "id,patient_id,label", "images/P%[2]d/scan/%[1]d.png", "%d,P%d,%s"},
		"patients repeat rarely":       {12002, 2, "id,patient_id,label", "images/P%[2]d/scan/%[1]d.png", "%d,P%d,%s"},
		"studies named like patients":  {30, 1, "study_id,label", "images/%[2]d/%[1]d.png", "%[1]d,%[3]s"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			table := []byte(c.header + "\n")
			want := map[string]string{}
			for i := range c.images {
				patient := (i+7)%(c.images/c.perPatient) + 1
				file := fmt.Sprintf(c.file, i+1, patient)
				datatest.WriteFile(t, dir, file, nil)
				table = fmt.Appendf(table, c.row+"\n", i+1, patient, classOf(i))
				want[file] = classOf(i)
			}
			datatest.WriteFile(t, dir, "labels.csv", table)

			if got := listLabels(layouttest.OpenWithAnswers(t, dir)); !maps.Equal(got, want) {
				t.Errorf("got %d labelled images, want %d with the labels of their rows", len(got), len(want))
			}
		})
	}
}

func TestRangeOfIDsIsJudgedOverAllSplits(t *testing.T) {
	for name, c := range map[string]struct {
		row        string
		train, val []int
		wantErr    string
	}{
		"from 0":                   {row: "{0},{class}", train: listCases(false)[3:], val: listCases(false)[:3]},
		"from 1, the last in val":  {row: "{1},{class}", train: listCases(false)[:21], val: listCases(false)[21:]},
		"from 1, the first in val": {row: "{1},{class}", train: listCases(false)[3:], val: listCases(false)[:3]},
		"without the last":         {row: "{1},{class}", train: listCases(false)[3:23], val: listCases(false)[:3], wantErr: "from 0 or from 1"},
		"only a training table":    {row: "{0},{class}", train: listCases(false)[3:], wantErr: "from 0 or from 1"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			datatest.WriteFile(t, dir, "images.npy", encodeArray())
			datatest.WriteFile(t, dir, "train.csv", formatCases("id,label", c.row, c.train))
			choices := reading.Choices{Labels: "train.csv:label"}
			if c.val != nil {
				datatest.WriteFile(t, dir, "val.csv", formatCases("id,label", c.row, c.val))
				choices.SplitColumn = "*.csv"
			}

			root, err := layout.Open(t.Context(), dir, reading.Options{Choices: choices})
			if c.wantErr != "" {
				datatest.WantError(t, err, c.wantErr)
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			want := map[string]string{}
			for i := range numCases {
				want[fmt.Sprintf("images.npy/%d", i)] = classOf(i)
			}
			if got := listLabels(root); !maps.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}

func TestIndexFromZeroIsAskedAboutForImagesFromOne(t *testing.T) {
	for first, answers := range [][]string{nil, {"--image-column 1"}} {
		dir := t.TempDir()
		for i := range numCases {
			datatest.WriteFile(t, dir, fmt.Sprintf("images/%d.png", first+i), layouttest.DrawImage(nil, i, ""))
		}
		datatest.WriteFile(t, dir, "labels.csv", formatCases(",label", "{0},{class}", listCases(true, 7)))

		if got, want := listLabels(layouttest.OpenWithAnswers(t, dir, answers...))["images/5.png"], classOf(5); got != want {
			t.Errorf("images from %d: got %q, want %q", first, got, want)
		}
	}
}

func TestEitherTableOfTheSplitsNamesTheLabels(t *testing.T) {
	dir := t.TempDir()
	for _, split := range []string{"train", "test"} {
		datatest.WriteFile(t, dir, "X_"+split+".npy", encodeArray())
		datatest.WriteFile(t, dir, "y_"+split+".csv", formatCases("Label", "{class}", listCases(false)))
	}
	for _, labels := range []string{"y_train.csv:Label", "y_test.csv:Label"} {
		root, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Labels: labels}})
		if err != nil {
			t.Fatal(err)
		}
		if got, want := layouttest.DescribeCounts(root), "[cat dog ox] 24 24"; got != want {
			t.Errorf("%s: got %s, want %s", labels, got, want)
		}
	}
}

func TestEachSplitOfArraysHasItsOwnTable(t *testing.T) {
	for name, c := range map[string]struct {
		array, table string // formats for the split
		header, row  string
		removed      []int
		labels       string
	}{
		"in folders":         {"%s/images.npy", "%s/labels.csv", "label", "{class}", nil, "train/labels.csv:label"},
		"a row was dropped":  {"X_%s.npy", "y_%s.csv", ",label", "{0},{class}", []int{3}, "y_train.csv:label"},
		"saved again":        {"X_%s.npy", "y_%s.csv", ",Unnamed: 0,label", "{r0},{0},{class}", []int{3}, "y_train.csv:label"},
		"pandas' title":      {"X_%s.npy", "y_%s.csv", "0", "{class}", nil, "y_train.csv:1"},
		"title and an index": {"X_%s.npy", "y_%s.csv", ",0", "{0},{class}", nil, "y_train.csv:2"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			want := map[string]string{}
			for _, split := range []string{"train", "val"} {
				array := fmt.Sprintf(c.array, split)
				cases := listCases(false, c.removed...)
				row := c.row
				if split == "val" { // its labels differ
					row = strings.Replace(row, "{class}", "ox", 1)
				}
				datatest.WriteFile(t, dir, array, encodeArray())
				datatest.WriteFile(t, dir, fmt.Sprintf(c.table, split), formatCases(c.header, row, cases))
				for _, i := range cases {
					want[fmt.Sprintf("%s/%d", array, i)] = map[string]string{"train": classOf(i), "val": "ox"}[split]
				}
			}

			root, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Labels: c.labels}})
			if err != nil {
				t.Fatal(err)
			}
			if got := listLabels(root); !maps.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}
