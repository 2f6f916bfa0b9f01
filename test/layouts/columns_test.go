package layouts

import (
	"fmt"
	"slices"
	"strings"

	"mp/data"
	"mp/internal/splitmix"
)

// column is a field of a table, Parquet file, array file or WebDataset record.
type column struct {
	title string
	value func(*sample) any // a string, int, float64, bool or []byte; nil is an empty cell
}

func (c column) text(s *sample) string {
	switch v := c.value(s).(type) {
	case nil:
		return ""
	case bool:
		return map[bool]string{true: "True", false: "False"}[v]
	case float64:
		return fmt.Sprintf("%.1f", v)
	default:
		return fmt.Sprint(v)
	}
}

// labelColumn returns the column with the true labels, which is empty for unlabelled samples. Its
// encoding is "name", "index", "index from 1" or "float".
func (d *dataset) labelColumn(title, encoding string) column {
	switch encoding {
	case "index", "float":
		d.useNumbers(0)
	case "index from 1":
		d.useNumbers(1)
	}
	for i := 0; encoding == "float" && i < len(d.labels); i++ {
		d.labels[i] = append(d.labels[i], d.labels[i][0]+".0")
	}
	return column{title, func(s *sample) any {
		if s.unlabeled {
			return nil
		}
		return map[string]any{"name": d.classes[s.class], "index": s.class, "index from 1": s.class + 1, "float": float64(s.class)}[encoding]
	}}
}

// isConventional reports whether a title alone identifies a column as the label.
func isConventional(title string) bool {
	return slices.Contains([]string{"label", "labels", "class", "category"}, strings.ToLower(title))
}

// withOtherColumns returns label and the columns that accompany it, in random order.
func (d *dataset) withOtherColumns(label ...column) []column {
	others := slices.Concat(d.metadataColumns(), d.rivalColumns(label[0]), d.groupColumn())
	at := 0
	if len(others) > 0 && d.chance("label is not first", 50) {
		at = 1 + d.rand("label position").IntN(len(others))
	}
	return slices.Insert(others, at, label...)
}

// metadataColumns returns columns that are neither labels nor splits.
func (d *dataset) metadataColumns() (columns []column) {
	if !d.chance("metadata", 55) {
		return nil
	}
	for _, title := range []string{"sex", "site", "camera", "age", "width", "date", "url", "license", "comment", "patient_id", "is_blurry"} {
		if d.chance("column "+title, 22) {
			columns = append(columns, d.metadataColumn(title))
		}
	}
	return columns
}

func (d *dataset) metadataColumn(title string) column {
	return column{title, func(s *sample) any {
		n := int(splitmix.Mix(uint64(s.group)<<8+uint64(len(title))+d.seed<<20) >> 40)
		switch title {
		case "sex":
			return []string{"female", "male"}[s.group%2]
		case "site":
			return []string{"torso", "head/neck", "lower extremity"}[n%3]
		case "camera":
			return []string{"Canon", "Nikon", "Zeiss"}[(n+s.id)%3]
		case "age":
			return 20 + n%60
		case "width":
			return imageSize()
		case "date":
			return fmt.Sprintf("2021-%02d-%02d", 1+n%12, 1+n%28)
		case "url":
			return fmt.Sprintf("https://example.org/photos/%d", n+s.id)
		case "license":
			return "CC-BY"
		case "patient_id":
			return fmt.Sprintf("IP_%04d", s.group)
		case "is_blurry":
			return s.id%7 == 0
		}
		return nil
	}}
}

// groupColumn sometimes returns a column that the user selects with --group-column.
func (d *dataset) groupColumn() []column {
	if d.hasSplits() || !d.chance("--group-column", 15) {
		return nil
	}
	d.flags, d.keepsGroups = append(d.flags, "--group-column", "lesion"), true
	return []column{{"lesion", func(s *sample) any { return fmt.Sprintf("L%03d", s.group) }}}
}

// rivalColumns sometimes returns a column that looks like a label or a split, but is not the truth.
// A rival with a more conventional title than the label's is undecidable, and is not generated.
func (d *dataset) rivalColumns(label column) []column {
	title := d.pick("rival column", 18, "", "label_name", "coarse_label", "predicted_label", "genus", "fold", "original_label")
	if title == "" || title != "fold" && title != "genus" && !isConventional(label.title) {
		return nil
	}
	for i := 0; title == "label_name" && i < len(d.labels); i++ {
		d.labels[i] = append(d.labels[i], d.classes[i])
	}
	return []column{{title, func(s *sample) any {
		switch {
		case title == "fold": // of cross-validation
			return s.group % 5
		case s.unlabeled:
			return nil
		case title == "label_name":
			return d.classes[s.class]
		case title == "coarse_label" || title == "genus":
			return []string{"Felis", "Canis"}[min(s.class, 1)]
		}
		return d.classes[d.noisyClass(s)]
	}}}
}

// splitColumn returns a column that assigns the splits.
func (d *dataset) splitColumn() column {
	titles := []string{"set", "subset", "Split", "partition", "phase", "Usage", "data set", "dataset", "stage", "split as 0, 1, 2"}
	if len(d.splits) == 2 && !d.hasUnlabeled() {
		titles = append(titles, "is_train", "is_training_image", "is_"+map[data.Split]string{data.Val: "valid", data.Test: "test"}[d.splits[1]])
	}
	switch title := d.pick("split column", 60, "split", titles...); {
	case title == "split as 0, 1, 2": // no flag can explain the numbers
		d.allowRefusal("split-values")
		return column{"split", func(s *sample) any { return slices.Index([]data.Split{data.Train, data.Val, data.Test}, s.split) }}
	case title == "is_training_image":
		return column{title, func(s *sample) any { return map[bool]int{true: 1}[s.split == data.Train] }}
	case strings.HasPrefix(title, "is_"):
		return column{title, func(s *sample) any { return (s.split == data.Train) == (title == "is_train") }}
	default:
		return column{title, func(s *sample) any { return d.words[s.split] }}
	}
}

// spoilLabels sometimes returns columns that have no single-label reading, to store in place of the
// label.
func (d *dataset) spoilLabels(separators ...string) []column {
	switch how := d.pick("unusable labels", 5, "", append([]string{"empty", "empty"}, separators...)...); {
	case how == "empty":
		d.mustStop = true
		d.allowRefusal("(?i)empty|blank|no values|no label")
		title := d.pick("empty column", 50, "label", "diagnosis", "class")
		return []column{{title, func(*sample) any { return nil }}, d.metadataColumn("site")}
	case how != "" && !slices.ContainsFunc(d.classes, func(c string) bool { return strings.Contains(c, " ") }):
		d.mustStop = true
		d.allowRefusal("(?i)several|multi|more than one|combin")
		return []column{{"labels", func(s *sample) any {
			if s.unlabeled {
				return nil
			} else if s.rank%4 == 2 {
				return d.labels[s.class][0] + how + d.labels[(s.class+1)%len(d.classes)][0]
			}
			return d.labels[s.class][0]
		}}}
	}
	return nil
}

// requireNotes records that the summary must name the metadata columns that divide the images into a
// few large groups.
func (d *dataset) requireNotes(columns []column) {
	for _, c := range columns {
		if slices.Contains([]string{"sex", "site", "camera"}, c.title) {
			d.mustMention = append(d.mustMention, c.title)
		}
	}
}
