package eval

import (
	"bytes"
	"path/filepath"
	"regexp"
	"slices"

	"mp/internal/fspath"
	"mp/internal/outputs"
	"mp/run/result"
)

// This file describes the files that evaluations write, as all releases wrote them.

// PredictionsKind is the kind of the output of `mp predict`, as text or CSV. A headless network, which requires
// withEmbeddings, lists only the images.
func PredictionsKind(withEmbeddings bool) outputs.Kind {
	const image = `.*(\.\w+|[^\d\s]\S*\d\S*)` // a file, or a numbered row of a container
	const (
		ranks      = `(,class_\d+,probability_\d+)*`
		allClasses = `(,probability_[^,\n]*|,"probability_([^"]|"")*")*`
	)
	scores := `(,class,probability(` + ranks + `|` + allClasses + `))`
	if withEmbeddings {
		scores += `?`
	}
	table := outputs.Table("", `image`+scores+`(,original_name)?(,path)?`)
	prediction := regexp.MustCompile(`^(` + image + `( \d+)+|.+(\t.* (\d+\.\d|NaN) %)+)$`)
	name := regexp.MustCompile(`^` + image + `\)?$`)
	label := regexp.MustCompile(`^` + image + ` \d+$`)
	twoLabels := regexp.MustCompile(` \d+ \d+\n`)

	isLabelList := func(c outputs.Content) bool { return hasOnlyLines(c, label) && !twoLabels.Match(c.Head) }
	return outputs.Kind{
		Name: "a list of predictions as mp writes it",
		Matches: func(c outputs.Content) bool {
			if isMiniPlacesList(c.Path) && isLabelList(c) {
				return false
			}
			return table.Matches(c) || hasOnlyLines(c, prediction) || withEmbeddings && hasOnlyLines(c, name)
		},
		MayBeData: func(c outputs.Content) bool { return table.Matches(c) || isLabelList(c) },
	}
}

// hasOnlyLines reports whether c starts with complete lines, which all match.
func hasOnlyLines(c outputs.Content, pattern *regexp.Regexp) bool {
	end := bytes.LastIndexByte(c.Head, '\n')
	if end < 0 {
		return false
	}
	for line := range bytes.SplitSeq(c.Head[:end], []byte("\n")) {
		if !pattern.Match(line) {
			return false
		}
	}
	return true
}

func isMiniPlacesList(path string) bool {
	isList := slices.Contains([]string{"train.txt", "val.txt", "categories.txt"}, filepath.Base(path))
	return isList && fspath.Exists(filepath.Join(filepath.Dir(path), "categories.txt"))
}

// embeddingsKind matches the header of writeNPY. NumPy's own has a comma before the closing brace.
func embeddingsKind() outputs.Kind {
	return outputs.Text("a file of embeddings from mp", `(?s).NUMPY.{4}\{'descr': '<f4', 'fortran_order': False, 'shape': \(\d+, \d+\)\}`)
}

func mistakesKind() outputs.Kind {
	kind := outputs.Table("a table of mistakes", `image,path,split,class,class_probability,predicted,probability,original_name`)
	kind.MayBeData = kind.Matches
	return kind
}

// ConfusionKind is the kind of result.ConfusionTable as CSV.
func ConfusionKind() outputs.Kind {
	sparse := outputs.Table("a confusion matrix", `class,predicted,images`)
	dense := outputs.Text("", `class,.*\n.*(,\d+){2}\n`)
	isSquare := func(c outputs.Content) bool {
		rows, columns, isTable := c.MeasureTable()
		return isTable && rows == columns
	}
	return outputs.Kind{Name: sparse.Name, Matches: func(c outputs.Content) bool {
		return sparse.Matches(c) || dense.Matches(c) && isSquare(c)
	}}
}

// AdversarialSetKind is the kind of an AdversarialSet's file.
func AdversarialSetKind() outputs.Kind {
	return outputs.Tensors("a file of adversarial images", func(names []string) bool {
		return slices.Equal(names, []string{"clean", "ids", "images", "labels"})
	})
}

// The pictures in Config.Out.
const (
	certifiedChartFile   = "certified.png"
	corruptionsChartFile = "corruptions.png"
	corruptionsSheetFile = "pictures.png"
)

// listParts returns the files in Config.Out, with the pictures of a certification and of corruptions if requested.
func listParts(isCertified, isCorrupted bool) outputs.Parts {
	parts := outputs.Parts{
		result.MeasuredFile: outputs.JSON("the result of an evaluation", "images", "top1", "top5", "loss"),
		classesFile:         outputs.Table("a table of metrics by class", `class,support,predicted,precision,recall,f1,auc`),
	}
	if isCertified {
		parts[certifiedChartFile] = outputs.Picture()
	}
	if isCorrupted {
		parts[corruptionsChartFile] = outputs.Picture()
		parts[corruptionsSheetFile] = outputs.Picture()
	}
	return parts
}

// listPlannedParts returns the files that an evaluation writes to c.Out.
func (c Config) listPlannedParts() outputs.Parts {
	return listParts(c.Smoothing.Sigma != 0, c.Corruptions != nil)
}
