package report

import (
	"cmp"
	"fmt"
	"slices"

	"mp/internal/quantity"
	"mp/internal/shell"
	"mp/run/job"
	"mp/run/result"
)

func (r *Run) hasCourseRecipe() bool { return r.option("recipe") == job.RecipeCourse }

// isCourseWork reports whether a run has the course's recipe. Only then does the report ask for the parts that the
// course requires, and quote its reference results.
func (rs runSet) isCourseWork() bool { return slices.ContainsFunc(rs, (*Run).hasCourseRecipe) }

// addCourseReference quotes results of the course's programs, if the report is course work.
func (b *builder) addCourseReference(text string) {
	if b.runs.isCourseWork() {
		b.add(paragraphf("%s", text))
	}
}

// findSimpleNet returns the longest standard run of SimpleNet with the library convolution, or nil.
func (rs runSet) findSimpleNet() *Run {
	runs := rs.where(func(r *Run) bool {
		return r.option("model") == job.ModelSimpleNet && !r.hasCustomConvolution() && !r.isAdversarial()
	})
	if len(runs) == 0 {
		return nil
	}
	return slices.MaxFunc(runs, func(x, y *Run) int { return x.epochsDone - y.epochsDone })
}

// courseRun returns the run for which missing results are suggested.
func (rs runSet) courseRun() *Run { return cmp.Or(rs.findSimpleNet(), rs[0]) }

// addSimpleNetSection shows the course's first network apart from the other runs.
func (b *builder) addSimpleNetSection() {
	r := b.runs.findSimpleNet()
	if r == nil || !b.runs.isCourseWork() {
		return
	}
	v := r.bestValidation()
	if v == nil {
		return
	}

	b.startSection(2, sectionSimpleNet, "SimpleNet")
	b.add(paragraphf("%s reaches %s on %s after epoch %d of %d.",
		r.Name, describeAccuracy(v.Top1, v.Top5, true), quantity.Count(v.Images, "validation image"), v.Epoch, v.Epochs))
	if b.runs.isComparison() { // otherwise the next section has the same curves
		b.addPlotsInPairs(slices.Concat(b.runs.plotEpochs(r), b.runs.plotSteps(r))...)
	}
}

// checkCourseParts notes what the course requires, and no section has reported as missing.
func (b *builder) checkCourseParts() {
	b.checkCourseRuns()
	b.checkCourseAttacks()

	var headings []string
	for _, t := range topics() {
		switch {
		case b.text.discusses(t):
		case t.section == sectionAuthors:
			b.missing = append(b.missing, "No authors with their contributions: list each as `- name: contribution` under `## Authors` in the file of `--text`.")
		default:
			headings = append(headings, "`## "+t.headings[0]+"`")
		}
	}
	if len(headings) > 0 {
		b.missing = append(b.missing, "No discussion under "+joinWithAnd(headings)+" in the file of `--text`.")
	}
}

func (b *builder) checkCourseRuns() {
	for _, part := range []struct {
		name, flags string
		run         *Run
	}{
		{"SimpleNet", "--model simplenet", b.runs.findSimpleNet()},
		{"the custom convolution", "--model simplenet --conv own", b.runs.bestWhere((*Run).hasCustomConvolution)},
		{"the vision transformer", "--model simplevit", b.runs.findTransformer()},
		{"your own network", "--model FILE.safetensors", b.runs.findCustomModel()},
		{"a fine-tuned ResNet-18", "--model resnet18 --pretrained", b.runs.findFineTuned()},
		{"adversarial training", "--model simplenet --adversarial pgd", b.runs.bestWhere((*Run).isAdversarial)},
	} {
		if part.run == nil {
			b.missing = append(b.missing, fmt.Sprintf("No run of %s: train one with `%s`, and add it to the report.", part.name, part.flags))
		}
	}
}

// checkCourseAttacks requires the course's attack, its images, and results with other steps and another eps.
func (b *builder) checkCourseAttacks() {
	attacked := b.runs.where((*Run).isAttacked)
	if len(attacked) == 0 {
		return // reported by addAttackSection
	}

	var hasImages, variesSteps, variesEps bool
	for _, r := range attacked {
		points := slices.DeleteFunc(r.listAttackPoints(), func(a shownAttack) bool {
			return a.Algorithm() != result.CourseAttack && a.Settings.Get("goal") != "least-likely"
		})
		for _, p := range points {
			hasImages = hasImages || p.sheet.File != ""
			variesSteps = variesSteps || p.Steps != points[0].Steps
			variesEps = variesEps || p.Eps != points[0].Eps
		}
	}

	dir := b.runs.courseRun().displayDir()
	require := func(isPresent bool, name, command string) {
		if !isPresent {
			b.missing = append(b.missing, fmt.Sprintf("No %s: run `%s`.", name, command))
		}
	}
	require(hasImages, "images of the course's attack", shell.Command("mp attack {} --attack course", dir))
	require(variesSteps, "attack with more steps", shell.Command("mp attack {} --attack course --curve steps", dir))
	require(variesEps, "attack with a smaller eps", shell.Command("mp attack {} --attack course --curve eps", dir))
}
