package layouts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout"
	"mp/data/layout/propose"
	"mp/data/layout/reading"
	"mp/run/job"
)

// outcome is how opening a dataset ended.
type outcome string

const (
	recovered outcome = "recovered"
	asked     outcome = "asked"   // and a suggestion recovered the truth
	refused   outcome = "refused" // correctly, for a reason that no flag resolves

	wrong       outcome = "WRONG"         // no error, but not the truth
	wrongBatch  outcome = "WRONG BATCH"   // the truth, but training receives something else
	unexplained outcome = "NO NOTE"       // the truth, but an unused field is not reported
	deadEnd     outcome = "DEAD END"      // no suggestion recovers the truth
	badAnswer   outcome = "BAD ANSWER"    // an offered answer does not open the dataset
	unstable    outcome = "NOT RESUMABLE" // the truth, but a resumed run would read something else
)

func (o outcome) isFailure() bool { return o != recovered && o != asked && o != refused }

// check opens the dataset, whose files are in dir, and returns the outcome and its explanation.
func (d *dataset) check(ctx context.Context, dir string) (outcome, string) {
	first := command{path: filepath.Join(dir, d.path), flags: d.flags}
	root, err := first.open(ctx, dir, reading.Options{})
	switch {
	case err == nil && d.mustStop:
		return wrong, fmt.Sprintf("it has no single-label reading, but opens with the classes %q", root.Classes())
	case err == nil:
		if err := d.compare(root); err != nil {
			return wrong, err.Error()
		}
		summary := strings.Join(root.Summary(), "\n")
		for _, title := range d.mustMention {
			if !strings.Contains(summary, title) {
				return unexplained, fmt.Sprintf("the summary omits %q:\n%s", title, summary)
			}
		}
		if !first.reopens(ctx, dir, root) {
			return unstable, root.Description()
		}
		if err := d.checkRuns(ctx, dir, first, root); err != nil {
			return wrongBatch, err.Error()
		}
		return recovered, ""
	case !errors.Is(err, data.ErrData) && !errors.Is(err, reading.ErrLabels):
		return deadEnd, "not reported as bad input: " + err.Error()
	}
	return d.checkAnswers(ctx, dir, first, err)
}

// command is the DATA argument and the dataset flags of a command line.
type command struct {
	path  string
	flags []string // names and values
	keys  string   // of dataset.yaml
}

// parse returns the values of the flags. A value that starts with ../ names a file in dir.
func (c command) parse(dir string) (reading.Choices, error) {
	var spec job.Spec
	for pair := range slices.Chunk(c.flags, 2) {
		i := slices.IndexFunc(jobOptions, func(o job.Option) bool { return "--"+o.Name == pair[0] && o.Group == job.GroupDataset })
		if i < 0 {
			return reading.Choices{}, fmt.Errorf("unknown flag %s", pair[0])
		}
		value := pair[1]
		if external, ok := strings.CutPrefix(value, "../"); ok {
			value = filepath.Join(dir, external)
		}
		if err := jobOptions[i].Set(&spec, value); err != nil {
			return reading.Choices{}, err
		}
	}
	return reading.Choices(spec.DatasetOverrides), nil
}

// open opens the dataset as the command would.
func (c command) open(ctx context.Context, dir string, o reading.Options) (_ *layout.Root, err error) {
	if o.Choices, err = c.parse(dir); err != nil {
		return nil, err
	}
	o.Description = c.keys
	return layout.Open(ctx, c.path, o)
}

// reopens reports whether a run that was started on root reads the same images from its stored description.
func (c command) reopens(ctx context.Context, dir string, root *layout.Root) bool {
	choices, _ := c.parse(dir) // it has been opened
	again, err := layout.Open(ctx, c.path, reading.Options{Choices: choices, IsRecorded: true}.WithDescription(root.Description()))
	differs := func(split data.Split) bool {
		want, _ := root.Entries(split) // an absent split has no entries
		got, _ := again.Entries(split)
		return !slices.Equal(got, want)
	}
	return err == nil && slices.Equal(again.Classes(), root.Classes()) && !slices.ContainsFunc([]data.Split{data.Train, data.Val, data.Test}, differs)
}

var (
	jobOptions = job.Options()

	// missingPattern matches a summary that reports listed images without a file.
	missingPattern = regexp.MustCompile("missing|not found|no such|not exist")
)

// compare returns the first difference between an opened dataset and the truth.
func (d *dataset) compare(root *layout.Root) error {
	byID, found := map[int]*sample{}, map[int]string{}
	for _, s := range d.samples {
		byID[s.id] = s
	}
	classOfLabel, splitOfGroup := map[int32]int{}, map[int]data.Split{}
	for _, split := range root.Splits() {
		entries, err := root.Entries(split)
		if err != nil {
			return err
		}
		for _, e := range entries {
			file, err := root.Source(e.Name).Read()
			if errors.Is(err, fs.ErrNotExist) && missingPattern.MatchString(strings.Join(root.Summary(), "\n")) {
				continue
			} else if err != nil {
				return fmt.Errorf("%s counts as a %s image: %w", e.Name, split, err)
			}
			id, kind, ok := identify(file)
			s := byID[id]
			switch {
			case !ok:
				return fmt.Errorf("%s has the wrong pixels", e.Name)
			case e.Label < 0 && split == data.Test && (kind != original || s.unlabeled || s.excluded):
				continue // only predicted
			case kind != original:
				return fmt.Errorf("the %s %s is a %s image", kind, e.Name, split)
			case found[id] != "":
				return fmt.Errorf("%s and its copy %s are both used", found[id], e.Name)
			case s.excluded || s.unlabeled:
				return fmt.Errorf("%s has no label, but is a labelled %s image", e.Name, split)
			case !slices.Contains(d.acceptableSplits(s), split):
				return fmt.Errorf("the %s image %s is used for %s", s.split, e.Name, split)
			case e.Label < 0:
				return fmt.Errorf("%s lost its label", e.Name)
			case !slices.Contains(d.labels[s.class], root.Classes()[e.Label]):
				return fmt.Errorf("%s has the class %q, want %q", e.Name, root.Classes()[e.Label], d.labels[s.class][0])
			}
			if other, ok := classOfLabel[e.Label]; ok && other != s.class {
				return fmt.Errorf("the classes %s and %s are merged", d.classes[other], d.classes[s.class])
			}
			if other, ok := splitOfGroup[s.group]; ok && other != split && d.keepsGroups {
				return fmt.Errorf("the group of %s is in both %s and %s", e.Name, other, split)
			}
			found[id], classOfLabel[e.Label], splitOfGroup[s.group] = e.Name, s.class, split
		}
	}
	for _, s := range d.samples {
		if found[s.id] == "" && !s.unlabeled && !s.excluded {
			return fmt.Errorf("the %s image %d (%s) is not used", s.split, s.id, s.path)
		}
	}
	if len(classOfLabel) != len(d.classes) {
		return fmt.Errorf("the images have %d classes, want %d: %q", len(classOfLabel), len(d.classes), root.Classes())
	}
	if !slices.Contains(root.Splits(), data.Val) {
		return errors.New("there are no validation images")
	}
	return nil
}

// acceptableSplits applies the documented rule: without a validation split, a labelled test split is
// used, and without either, training images are held out.
func (d *dataset) acceptableSplits(s *sample) []data.Split {
	switch {
	case slices.Contains(d.splits, data.Val):
		return []data.Split{s.split}
	case s.split == data.Test:
		return []data.Split{data.Val}
	case d.hasSplits() && !d.hasUnlabeled():
		return []data.Split{data.Train}
	}
	return []data.Split{data.Train, data.Val}
}

// checkAnswers completes the question in stop, the error of the command c. Every answer must open the dataset, and one must give the truth.
func (d *dataset) checkAnswers(ctx context.Context, dir string, c command, stop error) (outcome, string) {
	choices, _ := c.parse(dir) // it has been opened
	propose.CompleteQuestion(ctx, c.path, reading.Options{Choices: choices}, stop)

	result := deadEnd
	message := strings.ReplaceAll(stop.Error(), dir, "")
	if slices.ContainsFunc(d.refusals, func(r *regexp.Regexp) bool { return r.MatchString(message) }) {
		result = refused
	}
	question, ok := errors.AsType[*reading.AmbiguityError](stop)
	if !ok {
		return result, stop.Error()
	}

	for _, a := range question.Alternatives {
		if a.Command == "" { // it has not been tried
			continue
		}
		next := c.answer(a)
		root, err := next.open(ctx, dir, reading.Options{})
		if err != nil {
			return badAnswer, fmt.Sprintf("%v\n%s: %v", stop, a, err)
		}
		if result == asked || d.mustStop || d.compare(root) != nil {
			continue
		}

		if !next.reopens(ctx, dir, root) {
			return unstable, root.Description()
		}
		if err := d.checkRuns(ctx, dir, next, root); err != nil {
			return wrongBatch, fmt.Sprintf("with %s: %v", a, err)
		}
		result = asked
	}
	return result, stop.Error()
}

// answer returns c with an answer.
func (c command) answer(a reading.Alternative) command {
	c.path = cmp.Or(a.Path, c.path)
	c.keys = a.Keys
	c.flags = slices.Clone(c.flags)
	for _, f := range a.Flags {
		c.flags = append(c.flags, "--"+f.Name, f.Value)
	}
	return c
}
