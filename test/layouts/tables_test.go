package layouts

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"

	"golang.org/x/text/encoding/unicode"

	"mp/data"
)

// writeImagesWithTable stores image files, and their labels in tables.
func (d *dataset) writeImagesWithTable() {
	splitBy := ""
	if d.hasUnlabeled() {
		splitBy = d.pick("split by", 50, "tables and folders", "column", "table in folder")
	} else if d.hasSplits() {
		splitBy = d.pick("split by", 70, "column", "tables", "tables and folders", "table in folder", "folders", "second table", "lists")
	}
	folder := d.chooseImageFolders(strings.Contains(splitBy, "folder"))
	stem := d.chooseStems(false)
	for _, s := range d.samples {
		d.addImage(s, path.Join(folder(s), stem(s)+d.ext))
	}
	format := d.pick("table format", 45, "csv", "tsv", "semicolon", "jsonl", "json", "list", "headerless csv")
	if format == "list" && splitBy == "column" && d.hasUnlabeled() {
		format = "csv" // a list cannot have an empty cell
	}
	file, columns := d.fileColumn(splitBy == "table in folder"), d.chooseLabelColumns(format)
	if splitBy == "column" && hasHeader(format) {
		columns = append(columns, d.splitColumn())
	} else if splitBy == "column" {
		columns = append(columns, column{"split", func(s *sample) any { return d.words[s.split] }})
	}
	write := d.chooseTableWriter(format)
	all, rows := append([]column{file}, columns...), d.chooseRows()
	if hasHeader(format) && d.chance("image column is last", 15) {
		all = append(columns, file)
	}
	if hasHeader(format) {
		all = append(d.distractingColumns(file, rows), all...)
	}
	if strings.HasPrefix(splitBy, "table") {
		d.writeTablePerSplit(splitBy == "table in folder", rows, func(name string, rows []*sample) {
			if rows[0].unlabeled {
				write(name, []column{file}, rows)
			} else {
				write(name, all, rows)
			}
		})
	} else {
		write(d.pick("table name", 60, "labels", "metadata", "annotations", "data", "ground_truth", "meta/image_labels", "Data_Entry_2017"), all, rows)
	}
	if splitBy == "" && !d.mustStop && hasHeader(format) && d.chance("outdated table", 6) {
		outdated := column{"label", func(s *sample) any { return d.labels[d.noisyClass(s)][0] }}
		d.files["labels_v1.csv"] = formatTable("csv", []column{file, outdated}, rows)
	}
	if splitBy == "second table" {
		d.files["splits.csv"] = formatTable("csv", []column{file, d.splitColumn()}, rows)
	}
	for _, split := range d.splits {
		if splitBy == "lists" {
			d.files[d.words[split]+".txt"] = formatTable("list", []column{file}, d.samplesOf(split))
		}
	}
	if d.hasUnlabeled() && d.chance("sample submission", 60) {
		placeholder := column{columns[0].title, func(*sample) any { return columns[0].value(d.samplesOf(data.Train)[0]) }}
		d.files["sample_submission.csv"] = formatTable("csv", []column{file, placeholder}, d.samplesOf(data.Test))
	}
	d.addMasks(false)
	d.addThumbnails()
	d.addCopy()
	d.addAnnotations()
}

// chooseImageFolders returns a function that names the folder of an image that a table labels.
func (d *dataset) chooseImageFolders(bySplit bool) func(*sample) string {
	if bySplit {
		return d.chooseSplitFolders()
	}
	style := d.pick("image folder", 60, "images", ".", "data/jpeg", "parts", "patients", "hash")
	return func(s *sample) string {
		switch style {
		case "parts": // as in HAM10000
			return fmt.Sprint("images_part_", 1+s.id%2)
		case "patients":
			return fmt.Sprintf("images/patient%05d/study1", s.group)
		case "hash":
			return fmt.Sprintf("images/%02x", s.id%4*37)
		}
		return style
	}
}

// fileColumn returns the column that refers to the images.
func (d *dataset) fileColumn(tableInFolder bool) column {
	style := d.pick("reference", 65, "path", "name", "name", "stem", "stem", "./path", "backslashes", "absolute", "percent-encoded")
	title := d.pick("image column", 70, "file", "image", "filename", "file_name", "id", "image_id", "Image Index", "path")
	if style == "percent-encoded" {
		d.allowRefusal("(?i)URL|percent")
	}
	foreign := d.chooseForeignPaths()
	isPadded := strings.HasPrefix(path.Base(d.samples[0].path), "00000")
	dropsZeros := isPadded && style == "stem" && d.chance("IDs without zeros", 50)
	if dropsZeros {
		d.allowRefusal("lists no existing image|no labels") // numbers count only in a table that is named like labels
	}
	return column{title, func(s *sample) any {
		switch {
		case foreign != nil:
			return foreign(s)
		case dropsZeros:
			return strings.TrimLeft(strings.TrimSuffix(path.Base(s.path), d.ext), "0")
		case style == "stem":
			return strings.TrimSuffix(path.Base(s.path), d.ext)
		case style == "name" || tableInFolder:
			return path.Base(s.path)
		case style == "./path":
			return "./" + s.path
		case style == "backslashes":
			return strings.ReplaceAll(s.path, "/", `\`)
		case style == "absolute":
			return "/kaggle/input/photos/" + s.path
		case style == "percent-encoded":
			return (&url.URL{Path: s.path}).EscapedPath()
		}
		return s.path
	}}
}

func hasHeader(format string) bool { return format != "list" && format != "headerless csv" }

// chooseLabelColumns returns a table's columns other than those of the image and the split.
func (d *dataset) chooseLabelColumns(format string) []column {
	encoding := d.pick("label encoding", 50, "name", "index", "index", "index from 1", "float", "classes.txt", "one-hot")
	if format == "list" && encoding == "name" && strings.Contains(strings.Join(d.classes, ""), " ") {
		encoding = "index" // with spaces in both cells, their boundary is undecidable
	}
	title := d.pick("label column", 50, "label", "class", "Label", "category", "target", "diagnosis", "dx", "breed", "species", "level")
	if encoding == "one-hot" && hasHeader(format) && !d.hasUnlabeled() {
		var columns []column
		for class, name := range d.classes {
			columns = append(columns, column{name, func(s *sample) any { return map[bool]int{true: 1}[s.class == class] }})
		}
		return d.withOtherColumns(columns...)
	} else if encoding == "one-hot" {
		encoding = "index"
	}
	label := d.labelColumn(title, strings.Replace(encoding, "classes.txt", "index", 1))
	if encoding == "classes.txt" {
		d.nameClassesInFile()
	}
	if !hasHeader(format) {
		return []column{label}
	}
	if spoiled := d.spoilLabels(" ", "|", ";", ", "); spoiled != nil {
		return spoiled
	}
	columns := d.withOtherColumns(label)
	d.requireNotes(columns)
	return columns
}

// nameClassesInFile names numeric labels in classes.txt.
func (d *dataset) nameClassesInFile() {
	d.files["classes.txt"] = []byte(strings.Join(d.classes, "\n") + "\n")
	d.useNames()
}

// useNames records that the class names are stored, so that numbers are not acceptable.
func (d *dataset) useNames() {
	d.numericLabel = false
	for i, name := range d.classes {
		d.labels[i] = []string{name}
	}
}

// chooseRows returns the samples that have a row. Sometimes an image has no row, or a row no image.
func (d *dataset) chooseRows() []*sample {
	rows := slices.Clone(d.samples)
	if d.chance("reversed rows", 50) { // so that a row's number is not its image's
		slices.Reverse(rows)
	}
	i := slices.IndexFunc(rows, func(s *sample) bool { return s.split == data.Train })
	switch d.pick("rows", 15, "", "image without row", "row without image", "repeated row", "sorted by class") {
	case "image without row":
		rows[i].excluded = true
		rows = slices.Delete(rows, i, i+1)
	case "row without image":
		rows[i].excluded = true
		delete(d.files, rows[i].path)
	case "repeated row":
		rows = append(rows, rows[i])
	case "sorted by class":
		slices.SortStableFunc(rows, func(a, b *sample) int { return a.class - b.class })
	}
	return rows
}

// writeTablePerSplit calls write with the name and the rows of each split's table.
func (d *dataset) writeTablePerSplit(inFolder bool, rows []*sample, write func(name string, rows []*sample)) {
	format := "metadata"
	if !inFolder {
		format = d.pick("table names", 40, "%", "%_labels", "labels_%", "annotations/%")
	}
	for _, split := range d.splits {
		own := slices.DeleteFunc(slices.Clone(rows), func(s *sample) bool { return s.split != split })
		if inFolder {
			write(path.Join(path.Dir(own[0].path), format), own)
		} else {
			write(strings.ReplaceAll(format, "%", d.words[split]), own)
		}
	}
}

// chooseTableWriter returns a function that adds a table. Its name has no extension.
func (d *dataset) chooseTableWriter(format string) func(name string, columns []column, rows []*sample) {
	ext := map[string]string{"semicolon": "csv", "headerless csv": "csv", "list": "txt"}[format]
	if ext == "" {
		ext = format
	}
	style := ""
	if ext == "csv" && hasHeader(format) {
		style = d.pick("table style", 25, "", "Excel", "UTF-16", "pandas index")
	}
	return func(name string, columns []column, rows []*sample) {
		if style == "pandas index" {
			columns = append([]column{{"", func(s *sample) any { return slices.Index(rows, s) }}}, columns...)
		}
		text := formatTable(format, columns, rows)
		switch style {
		case "Excel":
			text = append([]byte("\ufeff"), bytes.ReplaceAll(text, []byte("\n"), []byte("\r\n"))...)
		case "UTF-16":
			text, _ = unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().Bytes(text)
		}
		d.files[name+"."+ext] = text
	}
}

// formatTable returns the text of a table.
func formatTable(format string, columns []column, rows []*sample) []byte {
	var lines [][]string
	var objects [][]byte
	for _, s := range rows {
		var cells []string
		for _, c := range columns {
			cells = append(cells, c.text(s))
		}
		if lines = append(lines, cells); strings.HasPrefix(format, "json") {
			objects = append(objects, jsonObject(columns, s))
		}
	}
	var b bytes.Buffer
	switch format {
	case "json":
		fmt.Fprintf(&b, "[%s]\n", bytes.Join(objects, []byte(",\n")))
	case "jsonl":
		fmt.Fprintf(&b, "%s\n", bytes.Join(objects, []byte("\n")))
	case "list":
		for _, cells := range lines {
			fmt.Fprintln(&b, strings.Join(cells, " "))
		}
	default:
		w := csv.NewWriter(&b)
		w.Comma = map[string]rune{"csv": ',', "headerless csv": ',', "tsv": '\t', "semicolon": ';'}[format]
		if hasHeader(format) {
			var titles []string
			for _, c := range columns {
				titles = append(titles, c.title)
			}
			must(w.Write(titles))
		}
		must(w.WriteAll(lines))
	}
	return b.Bytes()
}

// jsonObject returns a sample's values, with the keys in the order of columns.
func jsonObject(columns []column, s *sample) []byte {
	var members []string
	for _, c := range columns {
		value, err := json.Marshal(c.value(s))
		must(err)
		members = append(members, fmt.Sprintf("%q: %s", c.title, value))
	}
	return []byte("{" + strings.Join(members, ", ") + "}")
}
