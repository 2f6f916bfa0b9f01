package report

import (
	"fmt"
	"slices"

	"mp/internal/shell"
	"mp/run/result"
)

// addSaliencySection adds the report's own attribution maps, and those of `mp explain`.
func (b *builder) addSaliencySection() {
	b.startSection(2, sectionSaliency, "Saliency maps")
	together := b.runs.canCompareMaps()
	if together {
		b.addMapComparison()
	}

	for _, r := range b.runs {
		if r.saliency != nil && !together {
			b.addMaps(r, r.saliency)
		}
		hasSheets := b.addExplanationSheets(r)
		if r.saliency == nil && !hasSheets {
			b.addMissing(r, "No saliency maps: run `%s`.", shell.Command("mp explain {}", r.displayDir()))
		}
		b.addFaithfulnessScores(r)
	}
}

// addExplanationSheets adds the first sheet of the newest explanations, and reports whether it added any. The bundle
// has all of them.
func (b *builder) addExplanationSheets(r *Run) (added bool) {
	const maxSheets = 3
	for _, record := range r.explanations[max(0, len(r.explanations)-maxSheets):] {
		sheets := record.Sheets()
		if len(sheets) == 0 {
			continue
		}
		caption := fmt.Sprintf("Maps from mp explain for the %s%s: %s.", describeWeights(result.Source{Weights: record.Weights}), b.runs.ofRun(r), sheets[0].Name)
		if m, ok := r.loadSheet(sheets[0], caption); ok {
			b.add(ImageBlock{m, caption})
			added = true
		}
	}
	return added
}

func (r *Run) listExplainRows() (rows []result.ExplainRow) {
	for _, record := range r.explanations {
		rows = append(rows, record.Explanations...)
	}
	return rows
}

// canCompareMaps reports whether all runs have maps of the same images and methods, and are few
// enough to show side by side.
func (rs runSet) canCompareMaps() bool {
	const maxRuns = 7
	first := rs[0].saliency
	if !rs.isComparison() || len(rs) > maxRuns || first == nil {
		return false
	}
	return !slices.ContainsFunc(rs, func(r *Run) bool {
		s := r.saliency
		if s == nil {
			return true
		}
		sameImages := slices.EqualFunc(s.Images, first.Images, func(x, y result.SaliencyImage) bool { return x.Name == y.Name })
		return !slices.Equal(s.Methods, first.Methods) || !slices.Equal(s.Classes, first.Classes) || !sameImages
	})
}

// maxComparedImages is the number of images in a comparison of maps.
const maxComparedImages = 2

// fillRow returns the columns of a gallery in which each image has a group of tiles.
func fillRow(group int) int { return group * max(1, 8/group) }

// addMapComparison adds one gallery per method, with every run's maps of the same images.
func (b *builder) addMapComparison() {
	first := b.runs[0]
	for k, method := range first.saliency.Methods {
		g := Gallery{Columns: fillRow(1 + len(b.runs)), Caption: fmt.Sprintf("Maps of each run's %s on the same images, computed with %s. "+
			"Images are labelled with the true class, maps with the run and its prediction.", describeWeights(first.saliency.Source), method)}

		for i, m := range first.saliency.Images[:min(maxComparedImages, len(first.saliency.Images))] {
			truth := displayLabel(first.saliency, m)
			img, ok := first.loadResultImage(m.File, "An image of "+truth)
			tiles := []Tile{{Image: img, Title: truth, File: displayFile(m.Name)}}
			for _, r := range b.runs {
				m := r.saliency.Images[i]
				predicted := displayClass(r.saliency.Classes[m.Predicted])
				overlay, found := r.loadResultImage(m.Maps[k],
					fmt.Sprintf("Map of %s computed with %s, predicting %s", r.Name, method, predicted))
				ok = ok && found
				tiles = append(tiles, Tile{Image: overlay, Title: r.Name, Note: fmt.Sprintf("%.0f %% %s", 100*m.Confidence, predicted)})
			}
			if ok {
				g.Tiles = append(g.Tiles, tiles...)
			}
		}

		b.addGallery(g)
	}
}

func displayLabel(s *result.Saliency, m result.SaliencyImage) string {
	if m.Label < 0 {
		return "?"
	}
	return displayClass(s.Classes[m.Label])
}

// addMaps adds a gallery of one run's images and their attribution maps.
func (b *builder) addMaps(r *Run, s *result.Saliency) {
	per := 1 + len(s.Methods)
	g := Gallery{Columns: fillRow(per)}
	legend := "red where it exceeds twice its mean"
	g.Caption = fmt.Sprintf("Attribution maps of the %s%s on %s: %s. Saliency is the gradient of the loss for the predicted class "+
		"(maximum over channels), %s.", describeWeights(s.Source), b.runs.ofRun(r), describeImages(s.Source), joinWithAnd(s.Methods), legend)

	images := s.Images
	if b.runs.isComparison() {
		images = images[:min(maxComparedImages, len(images))]
	}

	for _, m := range images {
		truth := displayLabel(s, m)
		predicted := displayClass(s.Classes[m.Predicted])
		img, ok := r.loadResultImage(m.File, "An image of "+truth)
		if !ok {
			continue
		}

		tiles := []Tile{{img, truth, describePrediction(predicted, m.Confidence), displayFile(m.Name)}}
		for i, file := range m.Maps {
			overlay, ok := r.loadResultImage(file, fmt.Sprintf("Map computed with %s, predicting %s", s.Methods[i], predicted))
			if !ok {
				break
			}
			tiles = append(tiles, Tile{Image: overlay, Title: s.Methods[i]})
		}
		if len(tiles) == per {
			g.Tiles = append(g.Tiles, tiles...)
		}
	}

	b.addGallery(g)
}

// addFaithfulnessScores adds the results of `mp explain --scores`.
func (b *builder) addFaithfulnessScores(r *Run) {
	t := Table{Caption: "Faithfulness of the maps" + b.runs.ofRun(r) +
		". Deletion: area under the label's probability as pixels are removed (lower is better). Insertion: the same as pixels are " +
		"added (higher is better). Infidelity: squared error in predicting the effect of small noise on the logit (lower is " +
		"better).",
		Columns: []Column{{"method", false}, {"images", true}, {"deletion", true}, {"insertion", true}, {"infidelity", true}, {"checkpoint", false}}}
	value := func(v *float64) string {
		if v == nil {
			return "–"
		}
		return fmt.Sprintf("%.3g", *v)
	}
	for _, row := range r.listExplainRows() {
		if row.Deletion != nil {
			t.Rows = append(t.Rows, []string{row.Method, fmt.Sprint(row.Images),
				value(row.Deletion), value(row.Insertion), value(row.Infidelity), stripDirectory(row.Checkpoint)})
		}
	}
	b.addTable(t)
}
