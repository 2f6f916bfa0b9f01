package layouts

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/parquet-go/parquet-go"
)

// forEachPart calls write for all samples, or for those of each split. word is the name of the split.
func (d *dataset) forEachPart(perSplit bool, write func(word string, rows []*sample)) {
	if !perSplit || !d.hasSplits() {
		write("", d.samples)
		return
	}
	for _, split := range d.splits {
		write(d.words[split], d.samplesOf(split))
	}
}

// containerColumns returns the label, the columns that accompany it and, unless perSplit is true or a
// table has it, the split column.
func (d *dataset) containerColumns(label column) (columns []column, perSplit bool) {
	if columns = d.spoilLabels(" ", "|"); columns == nil {
		columns = d.withOtherColumns(label)
		d.requireNotes(columns)
	}
	if d.hasSplits() && d.chance("split in a field", 45) {
		return append(columns, d.splitColumn()), false
	}
	if d.hasSplits() && !d.mustStop && d.chance("split in a table", 10) { // its rows are in the order of the container's
		d.files["metadata.csv"] = formatTable("csv", []column{d.metadataColumn("age"), d.splitColumn()}, d.samples)
		return columns, false
	}
	return columns, true
}

func imageColumn(title string, kind imageKind, ext string) column {
	return column{title, func(s *sample) any { return imageFile(s.id, kind, ext) }}
}

// writeParquet stores the dataset as the Hugging Face Hub does.
func (d *dataset) writeParquet() {
	title := d.pick("label column", 40, "label", "labels", "class", "diagnosis", "target")
	encoding, features := d.pick("label encoding", 65, "name", "index", "ClassLabel", "ClassLabel"), ""
	label := d.labelColumn(title, strings.Replace(encoding, "ClassLabel", "index", 1))
	columns, perSplit := d.containerColumns(label)
	if encoding == "ClassLabel" && !d.mustStop {
		names, _ := json.Marshal(d.classes)
		features = fmt.Sprintf(`{"info": {"features": {%q: {"names": %s, "_type": "ClassLabel"}}}}`, title, names)
		d.useNames()
	}
	columns = append(columns, imageColumn(d.pick("image column", 30, "image", "img"), original, d.ext))
	if title := d.pick("mask column", 8, "", "mask", "annotation"); title != "" {
		columns = append(columns, imageColumn(title, mask, ".png"))
	}
	format := d.pick("parquet names", 60, "%.parquet", "data/%-00000-of-00001.parquet", "default/%/0000.parquet", "two shards")
	d.forEachPart(perSplit, func(word string, rows []*sample) {
		if word == "" { // the Hub calls a dataset without splits train
			word = d.pick("parquet stem", 40, "data", "train")
		}
		if format != "two shards" {
			d.files[strings.ReplaceAll(format, "%", word)] = parquetFile(columns, rows, features)
			return
		}
		for i, part := range [][]*sample{rows[:len(rows)/2], rows[len(rows)/2:]} {
			d.files[fmt.Sprintf("data/%s-%05d-of-00002.parquet", word, i)] = parquetFile(columns, part, features)
		}
	})
}

// firstValue returns the first value of a column that is not nil, or else "".
func firstValue(c column, rows []*sample) any {
	for _, s := range rows {
		if v := c.value(s); v != nil {
			return v
		}
	}
	return ""
}

// parquetFile returns a table whose images are structs of bytes and a path. features is the metadata of
// the datasets library.
func parquetFile(columns []column, rows []*sample, features string) []byte {
	fields := parquet.Group{}
	for _, c := range columns {
		switch firstValue(c, rows).(type) {
		case []byte:
			fields[c.title] = parquet.Group{"bytes": parquet.Leaf(parquet.ByteArrayType), "path": parquet.String()}
		case int:
			fields[c.title] = parquet.Optional(parquet.Int(64))
		case bool:
			fields[c.title] = parquet.Optional(parquet.Leaf(parquet.BooleanType))
		default:
			fields[c.title] = parquet.Optional(parquet.String())
		}
	}
	schema := parquet.NewSchema("schema", fields)
	options := []parquet.WriterOption{schema, parquet.PageBufferSize(4 << 10), parquet.WriteBufferSize(0)}
	if features != "" {
		options = append(options, parquet.KeyValueMetadata("huggingface", features))
	}
	var b bytes.Buffer
	w := parquet.NewWriter(&b, options...)
	for _, s := range rows {
		var row parquet.Row
		for i, leaf := range schema.Columns() {
			c := columns[slices.IndexFunc(columns, func(c column) bool { return c.title == leaf[0] })]
			value, definitionLevel := c.value(s), 0
			if len(leaf) == 1 && value != nil {
				definitionLevel = 1
			} else if len(leaf) == 2 && leaf[1] == "path" {
				value = fmt.Sprintf("%s%d.png", c.title, s.id)
			}
			row = append(row, parquet.ValueOf(value).Level(0, definitionLevel, i))
		}
		_, err := w.WriteRows([]parquet.Row{row})
		must(err)
	}
	must(w.Close())
	return b.Bytes()
}

// writeArrays stores the dataset as NumPy arrays.
func (d *dataset) writeArrays() {
	names := strings.Fields(d.pick("array names", 60, "images labels", "x y", "X y", "data labels", "image label"))
	encoding := d.pick("label encoding", 50, "index", "name", "class_names")
	label := d.labelColumn("label", strings.Replace(encoding, "class_names", "index", 1))
	columns, perSplit := d.containerColumns(label)
	shape, withMasks := d.pick("array shape", 50, "NHWC", "NHW", "NCHW"), d.chance("mask array", 8)
	format := d.pick("array files", 60, "data.npz:NAME_SPLIT", "data.npz:SPLIT_NAME", "SPLIT.npz:NAME", "NAME_SPLIT", "SPLIT/NAME")
	archives := map[string]map[string][]byte{}
	add := func(word, name string, array []byte) {
		format := format
		if word == "" {
			format = strings.NewReplacer("_SPLIT", "", "SPLIT_", "", "SPLIT/", "", "SPLIT", "data").Replace(format)
		}
		name = strings.NewReplacer("NAME", name, "SPLIT", word).Replace(format)
		if file, member, ok := strings.Cut(name, ":"); !ok {
			d.files[name+".npy"] = array
		} else if archives[file] == nil {
			archives[file] = map[string][]byte{member + ".npy": array}
		} else {
			archives[file][member+".npy"] = array
		}
	}
	d.forEachPart(perSplit, func(word string, rows []*sample) {
		if add(word, names[0], imageArray(rows, original, shape)); withMasks {
			add(word, "masks", imageArray(rows, mask, "NHW"))
		}
		for _, c := range columns {
			name := strings.Replace(c.title, " ", "_", 1)
			if c.title == "label" || c.title == "labels" {
				name = names[1]
			}
			if word == "" || !rows[0].unlabeled {
				add(word, name, columnArray(c, rows))
			}
		}
	})
	for file, members := range archives {
		if encoding == "class_names" {
			members["class_names.npy"] = stringArray(d.classes)
			d.useNames()
		}
		d.files[file] = zipFiles(members, nil)
	}
	if encoding == "class_names" && len(archives) == 0 {
		d.nameClassesInFile()
	}
}

func npyFile(dtype, shape string, elements []byte) []byte {
	header := fmt.Sprintf("{'descr': '%s', 'fortran_order': False, 'shape': (%s), }", dtype, shape)
	header += strings.Repeat(" ", 63-(10+len(header))%64) + "\n"
	return slices.Concat([]byte("\x93NUMPY\x01\x00"), binary.LittleEndian.AppendUint16(nil, uint16(len(header))), []byte(header), elements)
}

// imageArray returns images with the dimensions NHW, NHWC or NCHW.
func imageArray(rows []*sample, kind imageKind, dimensions string) []byte {
	var elements []byte
	for _, s := range rows {
		switch gray := drawImage(s.id, kind).Pix; dimensions {
		case "NHW":
			elements = append(elements, gray...)
		case "NCHW":
			elements = append(elements, bytes.Repeat(gray, 3)...)
		default:
			for _, v := range gray {
				elements = append(elements, v, v, v)
			}
		}
	}
	sizes := map[string]string{"NHW": "%d, %d, %[2]d", "NHWC": "%d, %d, %[2]d, 3", "NCHW": "%d, 3, %d, %[2]d"}[dimensions]
	return npyFile("|u1", fmt.Sprintf(sizes, len(rows), imageSize()), elements)
}

// columnArray returns a column as an array of one dimension. A missing number is -1.
func columnArray(c column, rows []*sample) []byte {
	var elements []byte
	var texts []string
	for _, s := range rows {
		switch v := c.value(s).(type) {
		case int:
			elements = binary.LittleEndian.AppendUint64(elements, uint64(v))
		case bool:
			elements = append(elements, map[bool]byte{true: 1}[v])
		case nil:
			elements = append(elements, bytes.Repeat([]byte{0xff}, 8)...)
		}
		texts = append(texts, c.text(s))
	}
	switch firstValue(c, rows).(type) {
	case int:
		return npyFile("<i8", fmt.Sprint(len(rows), ","), elements)
	case bool:
		return npyFile("|b1", fmt.Sprint(len(rows), ","), elements)
	}
	return stringArray(texts)
}

func stringArray(texts []string) []byte {
	width := 1
	for _, text := range texts {
		width = max(width, len([]rune(text)))
	}
	elements := make([]byte, 4*width*len(texts))
	for i, text := range texts {
		for j, c := range []rune(text) {
			binary.LittleEndian.PutUint32(elements[4*(i*width+j):], uint32(c))
		}
	}
	return npyFile(fmt.Sprint("<U", width), fmt.Sprint(len(texts), ","), elements)
}

// writeShards stores the dataset as WebDataset shards.
func (d *dataset) writeShards() {
	inCls := d.chance("labels in .cls", 50)
	encoding := "index"
	if !inCls {
		encoding = d.pick("label encoding", 50, "name", "index")
	}
	label := d.labelColumn("label", encoding)
	columns, perSplit := d.containerColumns(label)
	if inCls = inCls && !d.mustStop; inCls {
		columns = slices.DeleteFunc(columns, func(c column) bool { return c.title == "label" })
	}
	maskSuffix := d.pick("mask member", 8, "", ".mask.png", ".seg.png")
	ext := d.pick("member extension", 50, ".jpg", ".png")
	d.forEachPart(perSplit, func(word string, rows []*sample) {
		if word == "" {
			word = "shard"
		}
		for i, part := range [][]*sample{rows[:len(rows)/2], rows[len(rows)/2:]} {
			members := map[string][]byte{}
			for _, s := range part {
				key := fmt.Sprintf("%06d", s.id)
				if members[key+ext] = imageFile(s.id, original, ext); maskSuffix != "" {
					members[key+maskSuffix] = imageFile(s.id, mask, ".png")
				}
				if inCls && !s.unlabeled {
					members[key+".cls"] = []byte(label.text(s))
				}
				if len(columns) > 0 && (!perSplit || !s.unlabeled) {
					members[key+".json"] = jsonObject(columns, s)
				}
			}
			d.files[fmt.Sprintf("%s-%06d.tar", word, i)] = tarFiles(members)
		}
	})
}
