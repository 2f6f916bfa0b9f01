package report

import (
	"cmp"
	"fmt"
	"path/filepath"
	"time"
)

// builder chooses the sections that a set of runs needs, and adds them to a draft.
type builder struct {
	draft

	runs     runSet
	created  time.Time
	machine  []Fact   // the program and machine that generate the report
	warnings []string // about the request
	text     Text
	commands commands
}

// build adds all sections: results and comparisons first, and details in the appendix.
func (b *builder) build() *Document {
	b.doc = Document{Created: b.created}
	b.addSummary()
	b.addConvolutionSection()
	b.addTransformerComparison()
	b.addCustomModelComparison()
	b.addAdversarialComparison()
	b.addSimpleNetSection()
	b.addCurvesSection()
	b.addAttackSection()
	b.addCorruptionSection()
	b.addCertifiedSection()
	b.addSaliencySection()

	b.inAppendix = true
	b.addErrorAnalysis()
	b.addTrainingLog()
	b.addConfigSection()
	b.addReproductionSection()
	if b.runs.isCourseWork() {
		b.checkCourseParts()
		b.addMissingSection()
	}

	b.insertText()
	b.prependWarnings()
	b.doc.Missing = b.missing
	return &b.doc
}

// startRunSection starts a subsection for one run, if the report covers several.
func (b *builder) startRunSection(r *Run, id string) {
	if b.runs.isComparison() {
		b.startSection(3, fmt.Sprintf("%s-%d", id, b.runs.indexOf(r)+1), r.Name)
	}
}

// addMissing notes a missing result in the current section and in Document.Missing. r may be nil.
func (b *builder) addMissing(r *Run, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	b.add(Note{NoteMissing, parseSpans(text)})
	if r != nil && b.runs.isComparison() {
		text = r.Name + ": " + text
	}
	b.missing = append(b.missing, text)
}

// displayData returns the run's dataset path, or the placeholder DATA if it is unknown.
func (r *Run) displayData() string { return cmp.Or(r.option("data"), "DATA") }

// displayDir returns the run directory as shown in the report. A portable report, which omits this machine's
// paths, shows runs/NAME for a directory outside the working directory.
func (r *Run) displayDir() string {
	if r.portable && !filepath.IsLocal(r.Directory) {
		return "runs/" + filepath.Base(r.Directory)
	}
	return r.Directory
}

// prependWarnings inserts all warnings at the start of the summary. It runs last, because building
// the sections can add warnings.
func (b *builder) prependWarnings() {
	var notes []Block
	for _, w := range append(b.warnings, b.runs.datasetWarnings()...) {
		notes = append(notes, Note{NoteWarning, parseSpans(w)})
	}
	for _, r := range b.runs {
		for _, text := range r.Warnings {
			text = r.displayText(text)
			if b.runs.isComparison() {
				text = r.Name + ": " + text
			}
			notes = append(notes, Note{NoteWarning, parseSpans(text)})
		}
	}
	first := &b.doc.Sections[findSection(b.doc.Sections, "Summary")]
	first.Blocks = append(notes, first.Blocks...)
}
