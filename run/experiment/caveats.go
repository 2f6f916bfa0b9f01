package experiment

import (
	"slices"
	"strings"

	"mp/internal/lists"
	"mp/run/checkpoint"
	"mp/run/stored"
)

// noteSelection returns Row.Selection, and warns if the row reports the images that selected its weights. An attack
// has its own warning for a test split on which the run has validated.
func (b *builder) noteSelection(row []entry) string {
	m := row[0][0]
	if m.Conditions[stored.WeightsKey] != checkpoint.WeightsBest {
		return ""
	}

	reportsValidation := slices.ContainsFunc(row[0], measurement.isOnValidationSplit)
	var texts []string
	for _, e := range row {
		if note := e.run().DescribeForeignBest(); note != "" {
			b.addNotes(e.run(), note)
		}
		text, usesValidation := e.run().DescribeSelection()
		if text != "" && !slices.Contains(texts, text) {
			texts = append(texts, text)
		}
		if usesValidation && reportsValidation {
			b.addNotes(e.run(), "the reported validation images also selected the best weights, so the accuracy is optimistic; "+
				"attack with --split test, or use --weights last")
		}
	}
	return strings.Join(texts, "; ")
}

// noteSharedStart reports the seeds of a row that are not independent repetitions.
func (b *builder) noteSharedStart(row []*stored.Run) {
	noteShared := func(text string, identify func(*stored.Run) string) {
		for _, same := range lists.GroupBy(row, identify) {
			if len(same) > 1 && identify(same[0]) != "" {
				b.addNoteToAll(same, text)
			}
		}
	}
	noteShared("these seeds share the initial weights of their exported network, so the standard deviation is too small; "+
		"to vary them, export it with mp_trainer.export(MyNet, FILE, seeds=range(5)): see mp help own-networks", (*stored.Run).FindExportedWeights)
	noteShared("these seeds start from the same checkpoint of their parent, so the standard deviation omits the variation of that stage",
		(*stored.Run).ParentSHA256)
}

// noteMachineOptions reports the differences that GroupRuns has tolerated.
func (b *builder) noteMachineOptions(row []*stored.Run) {
	if differing := stored.ListMachineDifferences(row); len(differing) > 0 {
		b.addNoteToAll(row, "averaged although mp chose different "+strings.Join(differing, ", ")+" for their workers")
	}
}

// noteValidationNoise reports that a row's validation accuracy is not that of clean images.
func (b *builder) noteValidationNoise(row []*stored.Run) {
	if note := row[0].DescribeValidationNoise(); note != "" {
		b.addNoteToAll(row, note)
	}
}

func (b *builder) addNoteToAll(runs []*stored.Run, text string) {
	for _, r := range runs {
		b.addNotes(r, text)
	}
}
