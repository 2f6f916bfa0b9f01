package experiment

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/run/checkpoint"
	"mp/run/job"
)

// describeSelection names the metric and the images that selected the run's best weights. It returns "" if no
// validation is logged.
func (r *Run) describeSelection() (text string, usesValidation bool) {
	v, ok := r.findValidation(checkpoint.WeightsBest)
	if len(r.validations) == 0 {
		return "", false
	}
	if !ok || r.hasInheritedBest() { // another epoch shows the same rule
		v = r.validations[len(r.validations)-1]
	}

	metric := "top-1 accuracy"
	switch {
	case v.Robust != nil && v.Robust.Images > 0:
		attack := strings.Join(strings.Fields(v.Robust.Attack+" "+v.Robust.Norm+" "+v.Robust.Eps), " ")
		return fmt.Sprintf("accuracy under %s on %d held-out training images", cmp.Or(attack, "attack"), v.Robust.Images), false
	case r.spec.SelectsByClassMetric():
		metric = r.spec.BestMetric
	case r.spec.SelectsByLoss(v.Images):
		metric = "loss"
	}
	return fmt.Sprintf("%s on the %d validation images", metric, v.Images), true
}

// hasInheritedBest reports whether the run's best checkpoint is the one that it took over from a resumed parent.
func (r *Run) hasInheritedBest() bool {
	best, ok := r.results.Checkpoint(checkpoint.WeightsBest)
	parent, _ := r.findAncestor(parentPath)
	return ok && parent.Relation == relationResume && len(r.validations) > 0 && best.Meta.Epoch < r.validations[0].Epoch
}

// noteSelection returns Row.Selection, and warns if the row reports the images that selected its weights. An attack
// has its own warning for a test split on which the run has validated.
func (b *builder) noteSelection(row []entry) string {
	m := row[0][0]
	if m.conditions[weightsKey] != checkpoint.WeightsBest {
		return ""
	}

	reportsValidation := len(m.attacks) == 0 || m.attacks[0].split == "val"
	var texts []string
	for _, e := range row {
		if e.run().hasInheritedBest() {
			b.addNotes(e.run(), "no epoch beat the run that it continues, so its best weights are that run's; --weights last shows its own")
		}
		text, usesValidation := e.run().describeSelection()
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
func (b *builder) noteSharedStart(row []*Run) {
	noteShared := func(text string, identify func(*Run) string) {
		for _, same := range groupBy(row, identify) {
			if len(same) > 1 && identify(same[0]) != "" {
				b.addNoteToAll(same, text)
			}
		}
	}
	noteShared("these seeds share the initial weights of their exported network, so the standard deviation is too small; "+
		"to vary them, export it with mp_trainer.export(MyNet, FILE, seeds=range(5)): see mp help own-networks", (*Run).findExportedWeights)
	noteShared("these seeds start from the same checkpoint of their parent, so the standard deviation omits the variation of that stage",
		func(r *Run) string {
			parent, _ := r.findAncestor(parentPath)
			return parent.SHA256
		})
}

// findExportedWeights names the exported network with whose weights the run's first stage started. It returns "" if the
// seed chose them, or if they are those of a pretrained model.
func (r *Run) findExportedWeights() string {
	var first stage
	for _, s := range r.listStages() {
		if !strings.Contains(s.prefix, teacherPath) {
			first = s
		}
	}
	if !job.IsExported(first.Spec.Model) || first.Spec.InitBySeed || first.Options["init"] == "" {
		return ""
	}
	return cmp.Or(first.Options[initHash], first.Options["init"])
}

// noteMachineOptions reports the differences that groupRuns has tolerated.
func (b *builder) noteMachineOptions(row []*Run) {
	options := collect(row, func(r *Run) values { return r.options })
	differing := slices.DeleteFunc(machineOptions(), func(name string) bool { return isDetermined(options, name, nil) })
	if len(differing) > 0 {
		b.addNoteToAll(row, "averaged although mp chose different "+strings.Join(differing, ", ")+" for their workers")
	}
}

// noteContents reports the differences between groups that could pass for the effect of an option.
func (b *builder) noteContents() {
	for _, stages := range listGenerations(collect(b.table.groups, func(g group) []stage { return g.stages })) {
		prefix := stages[0].prefix
		edited := listEditedMethods(stages)
		for _, g := range b.table.groups {
			s, ok := g.findStage(prefix)
			if ok && slices.Contains(edited, s.Options["training-method"]) {
				b.addNoteToAll(g.runs, s.describeCode())
			}
			if ok && slices.Contains(b.table.Implied, prefix+dataHash) {
				b.addNoteToAll(g.runs, "their images were packed with different options, so "+prefix+dataHash+" cannot show whether the dataset also changed")
			}
		}
	}
}

// describeCode explains why the stage's method has a column with its hash.
func (s stage) describeCode() string {
	method := s.prefix + "training-method " + s.Options["training-method"]
	if s.Spec.MethodCode == "" {
		return "the code of " + method + " is not recorded, so its rows may differ in more than their hyperparameters"
	}
	return fmt.Sprintf("%s has version %.8s of its code; rows with another version differ in more than their hyperparameters", method, s.Spec.MethodCode)
}

func (b *builder) addNoteToAll(runs []*Run, text string) {
	for _, r := range runs {
		b.addNotes(r, text)
	}
}
