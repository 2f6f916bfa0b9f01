package adversarial

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"mp/app/eval"
	"mp/run/metrics"
	"mp/run/result"
)

// drawsSheets reports whether images are kept for display. A grid omits them by default, because they would be most of
// what it uploads.
func (ev *evaluation) drawsSheets() bool {
	isSingleAttackOnRun := ev.run.Dir != "" && ev.Request == ""
	return ev.Out != "" || isSingleAttackOnRun
}

// recordInRun stores the result in the attacked run. A failure is an error only with Config.Request.
func (ev *evaluation) recordInRun(ctx context.Context, r *Result) error {
	if err := ev.completeRequest(ctx); err != nil {
		return err
	}

	hasLabels := !slices.ContainsFunc(ev.session.Images, func(m eval.Image) bool { return m.Label < 0 })
	if ev.run.Dir == "" || !hasLabels {
		if ev.Request != "" {
			return eval.Invalid("record the attack on %s: it needs labeled images and the best or last weights of a run", ev.session.Networks[0].Path)
		}
		return nil
	}

	err := ev.writeRecord(r)
	if err == nil && ev.OnRecorded != nil {
		err = ev.OnRecorded(ctx, ev.run.Dir)
	}
	if err == nil {
		return nil
	}
	if ev.Request != "" {
		return fmt.Errorf("record the attack on %s: %w", ev.run.Dir, err)
	}
	ev.session.WarnIfUnrecorded(err)
	return nil
}

func (ev *evaluation) writeRecord(r *Result) error {
	record := result.Record{
		Request:  ev.Request,
		Question: ev.identifyQuestion(r),
		Images:   ev.session.IdentifyImages(ev.Options, "attack", ev.Images),
	}
	for i, row := range r.Rows {
		row.Checkpoint = ""
		row.PerClass = nil // larger than all the rest
		text, err := json.Marshal(row)
		if err != nil {
			return err
		}
		o := ev.outcomes[i]
		a := row.withOutcomes(o)
		record.Attacks = append(record.Attacks, result.RecordedAttack{Row: text, Clean: a.CorrectBefore, Attacked: a.CorrectAfter})

		examples := ev.listExamples(i)
		sheet := drawContactSheet(row, examples)
		pictures, err := eval.DrawPictures(row.Name(),
			eval.TaggedSheet{Sheet: sheet},
			eval.TaggedSheet{Tag: metrics.TagImages, Sheet: eval.SelectTiles(sheet, 0, tilesPerImage)},
			eval.TaggedSheet{Tag: metrics.TagAdversarial, Sheet: eval.SelectTiles(sheet, 1, tilesPerImage)})
		if err != nil {
			return err
		}
		strip, err := drawStrip(row, examples)
		if err != nil {
			return err
		}
		record.Pictures = slices.Concat(record.Pictures, pictures, strip)
	}

	for _, point := range r.Curve {
		point.Checkpoint = ""
		text, err := json.Marshal(point)
		if err != nil {
			return err
		}
		record.Curve = append(record.Curve, text)
	}
	for _, worst := range r.WorstCases {
		worst.Checkpoint = ""
		record.WorstCases = append(record.WorstCases, worst)
	}
	for _, union := range r.Unions {
		union.Checkpoint = ""
		union.Threats = slices.Clone(union.Threats)
		for i := range union.Threats {
			union.Threats[i].Checkpoint = ""
		}
		record.Unions = append(record.Unions, union)
	}
	return ev.run.Write(ev.session, record)
}

// identifyQuestion returns a digest of the attacks with their options and inputs.
func (ev *evaluation) identifyQuestion(r *Result) string {
	var inputs []any
	for _, p := range ev.plans {
		inputs = append(inputs, ev.measureConfig(p))
	}
	for _, row := range r.Rows {
		s := row.Settings
		inputs = append(inputs, s.Precision, s.Surrogate, s.FunctionSettings, s.ClassSubset)
		if s.Classifier != "" { // stored questions must keep their digests
			inputs = append(inputs, s.Classifier)
		}
	}
	return result.Identify(inputs...)
}
