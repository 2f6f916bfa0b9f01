package attribution

import (
	"mp/app/eval"
	"mp/run/metrics"
	"mp/run/result"
)

// recordedImages is the number of images whose maps a run stores.
const recordedImages = 12

// record stores r and the maps of some of its images in a run.
func (c Config) record(to eval.Recorder, r *Result, sheets *sheetWriter) (err error) {
	s := sheets.session
	record := result.Record{Images: s.IdentifyImages(c.Options, "explain", c.Images)}
	for _, row := range r.Rows {
		record.Explanations = append(record.Explanations, row.ExplainRow)
	}

	settings := []any{c.Methods, c.Method, c.Class, c.Scores, c.Scoring, c.Precision, c.MethodSeed}
	for _, n := range s.Networks {
		settings = append(settings, n.SHA256, n.Info())
	}
	record.Question = result.Identify(settings...)

	record.Pictures, err = eval.DrawPictures(result.ListMethods(record.Explanations),
		eval.TaggedSheet{Sheet: sheets.sample},
		eval.TaggedSheet{Tag: metrics.TagImages, Sheet: eval.SelectTiles(sheets.sample, 0, sheets.tilesPerImage)},
		eval.TaggedSheet{Tag: metrics.TagSaliency, Sheet: sheets.sample})
	if err != nil {
		return err
	}
	return to.Write(s, record)
}
