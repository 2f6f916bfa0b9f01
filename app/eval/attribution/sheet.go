package attribution

import (
	"fmt"
	"path"
	"path/filepath"
	"slices"

	"mp/app/eval"
	"mp/data/preview"
	"mp/internal/lists"
	"mp/model/explain"
)

// Maximum rows of a contact sheet, and tiles per row. A row holds at least one image with all its
// maps.
const (
	sheetRows  = 16
	sheetTiles = 9
)

// layOutRow returns the tiles of each image, and the images in a row of a sheet.
func layOutRow(networks, methods int) (tilesPerImage, images int) {
	tilesPerImage = 1 + 2*networks*methods
	return tilesPerImage, max(1, sheetTiles/tilesPerImage)
}

// countSheets returns the number of sheets for this many images.
func (x *Explainer) countSheets(images int) int {
	_, imagesPerRow := layOutRow(len(x.networks), len(x.networks[0].methods))
	perSheet := imagesPerRow * sheetRows
	return (images + perSheet - 1) / perSheet
}

// sheetWriter collects tiles and writes each full contact sheet as sheet-001.png and so on.
type sheetWriter struct {
	session *eval.Session
	dir     string // empty: only sample is kept
	files   []string

	recorded []eval.Image
	sample   preview.Sheet // of recorded

	tiles         []preview.Tile
	columns       int
	tilesPerImage int
	first, last   string // names of images
	legend        string // identifies the networks, if there are two
}

// add appends the tiles of a batch: each image, then a heatmap and an overlay per network and
// method. It writes the sheet whenever it is full.
func (w *sheetWriter) add(b eval.Batch, explanations []Explanation) error {
	s := w.session
	perImage, imagesPerRow := layOutRow(len(explanations), len(explanations[0].Maps))
	w.columns = perImage * imagesPerRow
	if len(explanations) > 1 {
		w.legend = "   ·   1: " + explanations[0].network + "   2: " + explanations[1].network
	}
	w.tilesPerImage = perImage

	if w.recorded == nil {
		w.recorded = lists.ChooseVaried(s.Images, recordedImages, func(m eval.Image) int { return m.Label })
	}

	for i, image := range b.Images {
		isRecorded := slices.ContainsFunc(w.recorded, func(m eval.Image) bool { return m.ID == image.ID })
		if w.dir == "" && !isRecorded {
			continue
		}

		w.last = image.Name
		if len(w.tiles) == 0 {
			w.first = image.Name
		}
		w.tiles = append(w.tiles, preview.Tile{
			Pixels: b.Image(0, i), Size: s.Networks[0].Transform.Input.Size, Title: nameTrueClass(s, image),
			Note: path.Base(image.Name),
		})

		for k, f := range explanations {
			caption := fmt.Sprintf("%.0f %%", 100*f.probability[i])
			switch predicted := int(f.Predicted[i]); {
			case f.explained[i] != f.Predicted[i]:
				caption += ", predicted " + s.ClassName(predicted)
			case predicted == image.Label:
				caption += ", correct"
			case image.Label >= 0:
				caption += ", wrong"
			}
			for _, m := range f.Maps {
				title := m.Method
				size := s.Networks[k].Transform.Input.Size
				note := FormatSigned(m.ranges[i].min) + " to " + FormatSigned(m.ranges[i].max)
				if len(explanations) > 1 {
					title = fmt.Sprintf("%d: %s", k+1, m.Method)
				}
				if why := f.emptyReason(m, i); why != "" {
					note = "empty: " + why
				}
				w.tiles = append(w.tiles,
					preview.Tile{Pixels: explain.Heatmap(eval.Row(m.values, len(b.Images), i)), Size: size, Title: title, Note: note},
					preview.Tile{Pixels: m.Overlay(i, b.Image(k, i)), Size: size, Title: s.ClassName(int(f.explained[i])), Note: caption})
			}
		}

		if isRecorded {
			w.sample = w.buildSheet(slices.Concat(w.sample.Tiles, w.tiles[len(w.tiles)-perImage:]), w.recorded[0].Name)
		}
		if len(w.tiles) >= w.columns*sheetRows {
			if err := w.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

func nameTrueClass(s *eval.Session, image eval.Image) string {
	if image.Label < 0 {
		return "no label"
	}
	return s.ClassName(image.Label)
}

// flush writes the collected tiles, if there are any.
func (w *sheetWriter) flush() error {
	if len(w.tiles) == 0 || w.dir == "" {
		return nil
	}
	file := filepath.Join(w.dir, nameSheet(len(w.files)))
	sheet := w.buildSheet(w.tiles, w.first)
	w.files = append(w.files, file)
	w.tiles = nil
	return eval.WriteSheet(file, sheet)
}

func (w *sheetWriter) buildSheet(tiles []preview.Tile, first string) preview.Sheet {
	return preview.Sheet{
		Title: "Attribution maps", Columns: w.columns, Tiles: tiles,
		Subtitle: fmt.Sprintf("%s to %s   ·   captions: true class (if known) under images, explained class under overlays%s",
			first, w.last, w.legend),
	}
}
