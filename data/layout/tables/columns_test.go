package tables_test

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

// The same three images are listed in the formats that editors, scripts and spreadsheets produce.
func TestLabelTableFormats(t *testing.T) {
	const clean = "file,label\na beach.jpg,dog\ncafé.png,cat\nsub/3.JPG,dog\n"
	tabs := strings.ReplaceAll(clean, ",", "\t")
	for name, text := range map[string]string{
		"comma":              clean,
		"semicolon":          strings.ReplaceAll(clean, ",", ";"),
		"tab":                tabs,
		"bar":                strings.ReplaceAll(clean, ",", "|"),
		"white space":        strings.ReplaceAll(clean[11:], ",", " "),
		"no header":          clean[11:],
		"no last newline":    strings.TrimSpace(clean),
		"CRLF":               strings.ReplaceAll(clean, "\n", "\r\n"),
		"old Mac":            strings.ReplaceAll(clean, "\n", "\r"),
		"byte-order mark":    "\ufeff" + clean,
		"UTF-16":             layouttest.UTF16LE(tabs),
		"decomposed":         strings.ReplaceAll(clean, "é", "e\u0301"),
		"quotes":             "\"file\",\"label\"\n\"a beach.jpg\",\"dog\"\n\"café.png\",\"cat\"\n\"sub/3.JPG\",\"dog\"\n",
		"spaces":             "file , label\n a beach.jpg , dog \n\ncafé.png, cat\n sub/3.JPG ,dog\n",
		"backslashes":        strings.ReplaceAll(clean, "sub/", `.\sub\`),
		"absolute":           "file,label\n/home/anna/photos/a beach.jpg,dog\n/home/anna/photos/café.png,cat\n/home/anna/photos/sub/3.JPG,dog\n",
		"Windows paths":      `C:\Photos\a beach.jpg,dog` + "\n" + `C:\Photos\café.png,cat` + "\n" + `C:\Photos\sub\3.JPG,dog` + "\n",
		"without folders":    strings.ReplaceAll(clean, "sub/", ""),
		"without extensions": "id,breed\na beach,dog\ncafé,cat\nsub/3,dog\n",
		"other case":         strings.ReplaceAll(clean, "3.JPG", "3.jpg"),
		"pandas":             ",file,label\n0,a beach.jpg,dog\n1,café.png,cat\n2,sub/3.JPG,dog\n",
		"label first":        "label,width,file\ndog,640,a beach.jpg\ncat,480,café.png\ndog,640,sub/3.JPG\n",
		"title and blanks":   "My photographs,\n,\nfile,label\na beach.jpg,dog\n,\ncafé.png,cat\nsub/3.JPG,dog\n,\n",
		"Excel":              "sep=;\n" + strings.ReplaceAll(clean, ",", ";"),
		"no-break space":     strings.ReplaceAll(clean, "a beach", "a\u00a0beach"),
		"sum":                clean + "Total,3\n",
		"listed twice":       clean + "café.png,cat\n",
		"split column":       "file,label,split\na beach.jpg,dog,train\ncafé.png,cat,train\nsub/3.JPG,dog,train\n",
	} {
		t.Run(name, func(t *testing.T) {
			dir := layouttest.WriteEmptyFiles(t, "a beach.jpg", "café.png", "sub/3.JPG", "sub/not listed.jpg")
			datatest.WriteFile(t, dir, "labels.csv", []byte(text))
			datatest.WriteFile(t, dir, "dataset.yaml", []byte("labels: labels.csv\n"))
			r := layouttest.MustOpen(t, dir, "none")
			layouttest.WantStrings(t, "classes", r.Classes(), "cat", "dog")
			layouttest.WantStrings(t, "training images", layouttest.LabeledNames(t, r, data.Train), "dog: a beach.jpg", "cat: café.png", "dog: sub/3.JPG")
			if summary := strings.Join(r.Summary(), "\n"); !strings.Contains(summary, "1 image not in any list, such as sub/not listed.jpg") {
				t.Errorf("summary lacks the unlisted image:\n%s", summary)
			}
		})
	}
}

func TestListsOfSplits(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, "train/1.jpg", "train/2.jpg", "val/1.jpg", "test/1.jpg", "test/2.jpg")
	datatest.WriteFile(t, dir, "train.csv", []byte("1.jpg,cat\n2.jpg,dog\n"))
	datatest.WriteFile(t, dir, "val.csv", []byte("1.jpg,dog\n"))
	datatest.WriteFile(t, dir, "sample_submission.csv", []byte("id,label\n1.jpg,cat\n2.jpg,cat\n"))
	r := layouttest.MustOpen(t, dir, "")
	layouttest.WantStrings(t, "training images", layouttest.LabeledNames(t, r, data.Train), "cat: train/1.jpg", "dog: train/2.jpg")
	layouttest.WantStrings(t, "validation images", layouttest.LabeledNames(t, r, data.Val), "dog: val/1.jpg")
	layouttest.WantStrings(t, "test images", layouttest.LabeledNames(t, r, data.Test), "?: test/1.jpg", "?: test/2.jpg")

	dir = layouttest.WriteEmptyFiles(t, "images/1.jpg", "images/2.jpg", "images/3.jpg")
	datatest.WriteFile(t, dir, "list.txt", []byte("image label split\n"))
	datatest.WriteFile(t, dir, "metadata.csv", []byte("file,label,is_valid\n1.jpg,cat,False\n2.jpg,dog,False\n3.jpg,dog,True\n"))
	r = layouttest.MustOpen(t, dir, "")
	layouttest.WantStrings(t, "training images", layouttest.LabeledNames(t, r, data.Train), "cat: images/1.jpg", "dog: images/2.jpg")
	layouttest.WantStrings(t, "validation images", layouttest.LabeledNames(t, r, data.Val), "dog: images/3.jpg")
}

func TestNumericLabels(t *testing.T) {
	for text, want := range map[string][]string{
		"1.jpg 0\n2.jpg 2\n3.jpg 1\n":          {"0", "1", "2"},
		"1.jpg 1\n2.jpg 2\n3.jpg 3\n":          {"1", "2", "3"},
		"1.jpg,1.0\n2.jpg,2.0\n3.jpg,0.0\n":    {"0", "1", "2"},
		"1.jpg,1071\n2.jpg,2002\n3.jpg,1071\n": {"1071", "2002"},
	} {
		dir := layouttest.WriteEmptyFiles(t, "1.jpg", "2.jpg", "3.jpg")
		datatest.WriteFile(t, dir, "train.txt", []byte(text))
		layouttest.WantStrings(t, text, layouttest.MustOpen(t, dir, "none").Classes(), want...)
	}
	dir := layouttest.WriteEmptyFiles(t, "images/1.jpg", "images/3.jpg")
	datatest.WriteFile(t, dir, "labels.csv", []byte("C:\\Users\\Anna\\Photos\\1.jpg,cat\nC:\\Users\\Anna\\Photos\\3.jpg,dog\n"))
	layouttest.WantStrings(t, "other folders", layouttest.LabeledNames(t, layouttest.MustOpen(t, dir, "none"), data.Train), "cat: images/1.jpg", "dog: images/3.jpg")
	dir = layouttest.WriteEmptyFiles(t, "cat/1.jpg", "dog/1.jpg", "dog/2.jpg")
	datatest.WriteFile(t, dir, "labels.csv", []byte("cat/1.jpg,cat\ncat/2.jpg,cat\ndog/1.jpg,dog\n"))
	datatest.WriteFile(t, dir, "dataset.yaml", []byte("labels: labels.csv\n"))
	if entries, err := layouttest.MustOpen(t, dir, "none").Entries(data.Train); err != nil || len(entries) != 3 || entries[2].Name != "cat/2.jpg" {
		t.Errorf("got %v, %v; want the missing image, not another one of the same name", entries, err)
	}

	for _, names := range []string{
		"cat\nhot dog\nowl\n", "0 cat\n1 hot dog\n2 owl\n", "cat 0\nhot dog 1\nowl 2\n",
		"id,name\r\n2,owl\r\n0,cat\r\n1,hot dog\r\n", "0: cat\n1: hot dog\n2: owl",
	} {
		dir = layouttest.WriteEmptyFiles(t, "1.jpg", "2.jpg", "3.jpg")
		datatest.WriteFile(t, dir, "train.txt", []byte("1.jpg 0\n2.jpg 2\n3.jpg 1\n"))
		datatest.WriteFile(t, dir, "classes.txt", []byte(names))
		r := layouttest.MustOpen(t, dir, "none")
		layouttest.WantStrings(t, names, r.Classes(), "cat", "hot dog", "owl")
		layouttest.WantStrings(t, names, layouttest.LabeledNames(t, r, data.Train), "cat: 1.jpg", "owl: 2.jpg", "hot dog: 3.jpg")
	}
}

func TestInvalidLabelTables(t *testing.T) {
	wantRejected := func(what, text string, parts ...string) {
		t.Helper()
		dir := layouttest.WriteEmptyFiles(t, layouttest.ImageNames("photos", 30)...)
		datatest.WriteFile(t, dir, "labels.csv", []byte(text))
		_, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Labels: "labels.csv"}})
		datatest.WantError(t, err, parts...)
		if !errors.Is(err, data.ErrData) {
			t.Errorf("%s: error %v is not ErrData", what, err)
		}
	}
	wantRejected("two labels", "000.jpg,cat\n001.jpg,dog\n000.jpg,dog\n001.jpg,cat\n",
		"2 images listed with two labels", "000.jpg, which is cat in line 1 and dog in line 3")
	wantRejected("sizes", "file,width,height\n000.jpg,640,480\n",
		"labels.csv needs exactly one column titled label", "--label-column width", "--label-column height")
	wantRejected("one class", "000.jpg,cat\n001.jpg,cat\n", "only one class")
	wantRejected("no labels", strings.Join(layouttest.ImageNames("photos", 30), ",\n"), "without labels; add or fill in a column `label`")
	wantRejected("other images", "x.jpg,cat\ny.jpg,dog\n", "none of the listed images exists")
	wantRejected("nothing", "file,label\n", "lists no existing image")
	var each strings.Builder
	for i, name := range layouttest.ImageNames("photos", 30) {
		each.WriteString(name + "," + strings.Repeat("x", i+1) + "\n")
	}
	wantRejected("a unique value per image", each.String(), "too many distinct values")

	dir := layouttest.WriteEmptyFiles(t, "1.jpg", "2.jpg")
	for _, name := range []string{"train.csv", "val.csv"} {
		datatest.WriteFile(t, dir, name, []byte("1.jpg,cat\n2.jpg,dog\n"))
	}
	_, err := layout.Open(t.Context(), dir, reading.Options{})
	datatest.WantError(t, err, "such as 1.jpg, are listed for training and for another split", "--ignore val.csv")

	dir = layouttest.WriteEmptyFiles(t, layouttest.ImageNames("photos", 3)...)
	datatest.WriteFile(t, dir, "labels.csv", []byte("000.jpg,cat\n001.jpg,dog\n002.jpg,dog\n002.jpg,cat\ngone.jpg,cat\n"))
	r := layouttest.MustOpen(t, dir, "none")
	const conflict = "1 image with two labels, such as photos/002.jpg, which is dog in line 3 and cat in line 4 of labels.csv"
	if summary := strings.Join(r.Summary(), "\n"); !strings.Contains(summary, conflict) {
		t.Errorf("summary:\n%s\nwant %q in it", summary, conflict)
	}
	entries, err := r.Entries(data.Train)
	if err != nil || len(entries) != 3 || entries[2].Name != "gone.jpg" {
		t.Errorf("got %v, %v; want the missing image last, so that packing reports it", entries, err)
	}
}

// FuzzLabels checks that any label table gives either ErrData or valid entries.
func FuzzLabels(f *testing.F) {
	for _, text := range []string{
		"file,label\n1.jpg,cat\n2.jpg,dog\n", "1.jpg 0\n2.jpg 1\n", "sep=;\n1.jpg;\"c;at\"\n2.jpg;dog",
		"label\tis_valid\tid\ncat\t0\t1\ndog\tTrue\t2\n", "\"1.jpg,cat\n2.jpg,dog", "1.jpg,9999999999\n2.jpg,-1\n",
		"1.jpg\n2.jpg", ",,,\n|||\n1.jpg|cat|train\n", "\xff\xfe1\x00.\x00",
		"../../1.jpg,cat\n/2.jpg,dog\n\\\\3.jpg,dog", "\x00", "1.jpg,NaN\n2.jpg,1.0\n3.jpg,２\n",
	} {
		f.Add(text)
	}
	dir := layouttest.WriteEmptyFiles(f, "1.jpg", "2.jpg", "a/3.jpg")
	f.Fuzz(func(t *testing.T, text string) {
		datatest.WriteFile(t, dir, "labels.csv", []byte(text))
		r, err := layout.Open(t.Context(), dir, reading.Options{})
		if err != nil {
			if !errors.Is(err, data.ErrData) {
				t.Errorf("error %v is not ErrData", err)
			}
			return
		}
		for _, split := range r.Splits() {
			entries, err := r.Entries(split)
			if err != nil {
				t.Error(err)
			}
			for _, e := range entries {
				lacksLabel := e.Label < 0 && split != data.Test
				if int(e.Label) >= len(r.Classes()) || lacksLabel || data.CheckName(e.Name) != nil {
					t.Errorf("%q gives %q with %d classes", text, e, len(r.Classes()))
				}
			}
		}
		if len(r.Summary()) < 3 {
			t.Errorf("%q has the incomplete summary %q", text, r.Summary())
		}
	})
}

func TestMalformedRows(t *testing.T) {
	for _, c := range []struct{ header, format, row, want string }{
		{"file,label", "%[1]d.jpg,%[2]s", "7.jpg,hot,dog", "expected 2 cells, found 3"},
		{"file,label", "%[1]d.jpg,%[2]s", "7.jpg", "expected 2 cells, found 1"},
		{"file,label", "%[1]d.jpg,%[2]s", "7.jpg;cat", "expected 2 cells"},
		{"file,label", "%[1]d.jpg,%[2]s", `7.jpg,"cat`, "a quote is not closed"},
		{"file,label", "%[1]d.jpg,%[2]s", ",cat", "the image is missing"},
		{"file,label", "%[1]d.jpg,%[2]s", "cat,7.jpg", "not the name of an image"},
		{"file,label,width", "%[1]d.jpg,%[2]s,640", "7.jpg,640", "expected 3 cells"},
		{"file,label,split", "%[1]d.jpg,%[2]s,train", "7.jpg,cat,", "is not train, val or test"},
		{"file,label", "%[1]d.jpg,%[3]d", "7.jpg,l", "not a class index"},
		{"file label", "%[1]d.jpg %[2]s", "7.jpg cat dog", "extra word"},
		{"file,cat,other", "%[1]d.jpg,%[4]d,%[5]d", "7.jpg,1,1", "2 of the one-hot columns"},
		{"file,cat,other", "%[1]d.jpg,%[4]d,%[5]d", "7.jpg,0,0", "0 of the one-hot columns"},
		{"file,cat,other", "%[1]d.jpg,%[4]d,%[5]d", "7.jpg,0.5,0", "neither 0 nor 1"},
		{`{"file": "1.jpg", "label": "dog"}`, `{"file": "%[1]d.jpg", "label": %[2]q}`,
			`{"file": "7.jpg", "label": ["cat", "dog"]}`, "several lines or values"},
		{`{"file": "1.jpg", "label": "dog"}`, `{"file": "%[1]d.jpg", "label": %[2]q}`, `{"file": "7.jpg", "label": }`, "invalid JSON"},
	} {
		for _, at := range []int{1, 7, 36} {
			_, dir := layouttest.BuildFixture(t, func(m *layouttest.Fixture, s layouttest.Sample) {
				m.AddImage("any", s.Class, "%d.jpg", s.I)
				text := fmt.Sprintf(c.format, s.I, s.Class, s.C, s.Cat, 1-s.Cat)
				if s.I == at {
					text = strings.Replace(c.row, "7.jpg", fmt.Sprint(at, ".jpg"), 1)
				}
				m.AddRow(map[bool]string{false: "labels.csv", true: "labels.jsonl"}[c.row[0] == '{'], c.header, "%s", text)
			})
			var o reading.Options
			if c.header == "file,cat,other" {
				o.LabelColumn = "cat,other"
			}
			_, err := layout.Open(t.Context(), dir, o)
			if !errors.Is(err, reading.ErrLabels) || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), fmt.Sprint("line ", at+1)) {
				t.Errorf("%q in line %d: got %v, want %q and the line", c.row, at+1, err, c.want)
			}
		}
	}
}

func TestFilesOfClassNames(t *testing.T) {
	const pets = "cat|hot dog|owl"
	for _, c := range []struct {
		first      int // label
		text, want string
	}{
		{0, "healthy\nstage 1\nstage 2\n", "healthy|stage 1|stage 2"},
		{1, "stage 1\nstage 2\nstage 3\n", "stage 1|stage 2|stage 3"},
		{0, "healthy\ntype 1\ngrade 2\n", "healthy|type 1|grade 2"},
		{0, "1 euro\n2 euro\n50 cent\n", "1 euro|2 euro|50 cent"},
		{0, "none\n1 lane\n2 lanes\n", "none|1 lane|2 lanes"},
		{0, "speed limit 30\nspeed limit 50\nstop\n", "speed limit 30|speed limit 50|stop"},
		{0, "30\n50\n70\n", "30|50|70"},
		{0, "tench, Tinca tinca\ngoldfish\nshark, man-eater\n", "tench, Tinca tinca|goldfish|shark, man-eater"},
		{0, "class\nlabel\nname\n", "class|label|name"},
		{1, "cat\nhot dog\nowl", pets},
		{1, "1 cat\n2 hot dog\n3 owl", pets},
		{0, "1,cat\n2,hot dog\n3,owl", "no name for the label 0"},
		{1, "1. cat\n2. hot dog\n3. owl", pets},
		{0, "Class Name\ncat\nhot dog\nowl", pets},
		{1, "name\n\"cat\"\n\"hot dog\"\n\"owl\"", pets},
		{0, "cat,hot dog,owl\n", pets},
		{0, "Diagnosis\ncat\nhot dog\nowl", "it has 4 names"},
		{1, "0\ncat\nhot dog\nowl", "it has 4 names"},
		{0, "target\ncat\nhot dog\nowl", "it has 4 names"},
		{0, "# my classes\ncat\nhot dog\nowl", pets},
		{0, "id name\n0 cat\n1 hot dog\n2 owl", pets},
		{0, "Nr;Tier\n0;cat\n1;hot dog\n2;owl", pets},
		{0, "0\tcat\t120\n1\thot dog\t7\n2\towl\t9", pets},
		{0, "Pets,,\n,,\ncount,class_name,class_id\n1,owl,2\n2,cat,0\n0,hot dog,1", "each line needs a name"},
		{1, ",id,name\n0,3,owl\n1,1,cat\n2,2,hot dog", pets},
		{0, "name,colour\ncat,red\nhot dog,blue\nowl,green", pets},
		{0, "id,wnid,name\n0,n01,cat\n1,n02,hot dog\n2,n03,owl", pets},
		{7, "id,name\n7,cat\n8,hot dog\n9,owl", pets},
		{0, "cat\nowl\n", "it has 2 names, but labels go up to 2"},
		{1, "cat\nhot dog\nowl\nyak", "put each name's number before it"},
		{0, "0,cat\nl,hot dog\n2,owl", "each line needs a name"},
		{0, "0 cat\n1 hot dog\n1 yak\n2 owl", "each line needs a name"},
	} {
		dir := layouttest.WriteEmptyFiles(t, "1.jpg", "2.jpg", "3.jpg")
		datatest.WriteFile(t, dir, "train.txt", fmt.Appendf(nil, "1.jpg %d\n2.jpg %d\n3.jpg %d\n", c.first, c.first+1, c.first+2))
		datatest.WriteFile(t, dir, "classes.txt", []byte(c.text))
		r, err := layout.Open(t.Context(), dir, reading.Options{ValSplit: "none"})
		if err != nil {
			if !strings.Contains(err.Error(), c.want) {
				t.Errorf("%q: got %v, want %s", c.text, err, c.want)
			}
			continue
		}
		entries, _ := r.Entries(data.Train)
		if got := strings.Join(r.Classes(), "|"); got != c.want || entries[0].Label != 0 || entries[2].Label != 2 {
			t.Errorf("%q: got %s and %v, want %s", c.text, got, entries, c.want)
		}
	}
}

func TestCoincidencesInTables(t *testing.T) {
	t.Run("row numbers equal the names of other images", func(t *testing.T) {
		m, dir := layouttest.BuildFixture(t, func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("any", s.Class, "data/images/%d.png", s.I)
			m.AddRow("data/labels.csv", ",file,label", "%d,/input/images/%d.png,%s", 37-s.I, s.I, s.Class)
		})
		m.Check(t, dir)
	})
	t.Run("validation labels complement another column", func(t *testing.T) {
		m, dir := layouttest.BuildFixture(t, func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage(s.TwoWay, strconv.Itoa(s.Cat), "%d.png", s.I)
			m.AddRow(s.TwoWay+".csv", "file,label,sex", "%d.png,%d,%d", s.I, s.Cat, map[string]int{"train": s.I % 2, "val": 1 - s.Cat}[s.TwoWay])
		})
		m.Check(t, dir)
	})
}
