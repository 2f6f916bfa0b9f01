package layouts

import (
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
	"mp/data/layout/reading"
	"mp/run/job"
)

// outcome is how opening a dataset ended.
type outcome string

const (
	recovered outcome = "recovered"
	asked     outcome = "asked"   // and a suggestion recovered the truth
	refused   outcome = "refused" // correctly, for a reason that no flag resolves

	wrong       outcome = "WRONG"             // no error, but not the truth
	wrongBatch  outcome = "WRONG BATCH"       // the truth, but training receives something else
	unexplained outcome = "NO NOTE"           // the truth, but an unused field is not reported
	needless    outcome = "NEEDLESS QUESTION" // about an unambiguous dataset
	deadEnd     outcome = "DEAD END"          // no suggestion recovers the truth
	badAnswer   outcome = "BAD ANSWER"        // an offered answer does not open the dataset
	unstable    outcome = "NOT RESUMABLE"     // the truth, but a resumed run would read something else
)

func (o outcome) isFailure() bool { return o != recovered && o != asked && o != refused }

// Limits on the search for the answers that a user who knows the truth would give.
const (
	maxQuestions = 6 // each distractor may need its own answer
	maxAttempts  = 1000
)

// check opens the dataset, whose files are in dir, and returns the outcome and its explanation.
func (d *dataset) check(ctx context.Context, dir string) (outcome, string) {
	first := command{filepath.Join(dir, d.path), d.flags}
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
	result, answer := d.answerQuestions(ctx, dir, err)
	if result == asked {
		root, _ := answer.open(ctx, dir, reading.Options{}) // it has just been opened
		if err := d.checkRuns(ctx, dir, answer, root); err != nil {
			return wrongBatch, fmt.Sprintf("with %q: %v", answer.flags, err)
		}
	}
	if result == asked && !d.mayAsk {
		result = needless
	}
	isSampled := d.isRare || len(d.samples)%4 == 0 || *numLayouts != defaultLayouts // each answer opens the dataset again
	if result.isFailure() || result == asked && !isSampled {
		return result, err.Error()
	}

	o, _ := first.parse(dir)
	layout.CompleteQuestion(ctx, first.path, reading.Options{Choices: o}, err)
	if failure := first.tryAnswers(ctx, dir, err); failure != nil {
		return badAnswer, fmt.Sprintf("%v\n%v", err, failure)
	}
	if result == asked {
		result, _ = d.answerQuestions(ctx, dir, err)
	}
	return result, err.Error()
}

// tryAnswers adds each answer of a completed question to c, as it is printed, and returns the first error.
func (c command) tryAnswers(ctx context.Context, dir string, err error) error {
	question, ok := errors.AsType[*reading.AmbiguityError](err)
	if !ok {
		return nil
	}

	for _, a := range question.Alternatives {
		suggested := c.suggestedBy("  " + a.String())
		next := command{path: suggested[0].path, flags: suggested[len(suggested)-1].flags}
		_, err := next.open(ctx, dir, reading.Options{})
		_, asksAgain := errors.AsType[*reading.AmbiguityError](err)
		mayAskAgain := strings.HasPrefix(a.Outcome, "not tried")
		if err != nil && !(asksAgain && mayAskAgain) {
			return fmt.Errorf("%s: %w", a, err)
		}
	}
	return nil
}

// answerQuestions follows the suggestions of an error, and of the errors that follow, breadth first.
// If the outcome is asked, it also returns the command that has recovered the truth.
func (d *dataset) answerQuestions(ctx context.Context, dir string, first error) (outcome, command) {
	type attempt struct {
		command
		err   error
		depth int
	}
	result, queue, tried := deadEnd, []attempt{{command{filepath.Join(dir, d.path), d.flags}, first, 0}}, map[string]bool{}
	for ; len(queue) > 0; queue = queue[1:] {
		a := queue[0]
		message := strings.ReplaceAll(a.err.Error(), dir, "")
		if slices.ContainsFunc(d.refusals, func(r *regexp.Regexp) bool { return r.MatchString(message) }) {
			if result = refused; d.mustStop {
				break
			}
		}
		for _, next := range a.suggestedBy(a.err.Error()) {
			key := next.key()
			if tried[key] || len(tried) == maxAttempts {
				continue
			}
			tried[key] = true
			root, err := next.open(ctx, dir, reading.Options{})
			if err == nil && !d.mustStop && d.compare(root) == nil {
				if !next.reopens(ctx, dir, root) {
					return unstable, next
				}
				return asked, next
			}
			if err != nil && a.depth+1 < maxQuestions && err.Error() != a.err.Error() {
				queue = append(queue, attempt{next, err, a.depth + 1})
			}
		}
	}
	return result, command{}
}

// command is the DATA argument and the dataset flags of a command line.
type command struct {
	path  string
	flags []string // names and values
}

// key is equal for commands that differ only in the order of their answers.
func (c command) key() string {
	var answers []string
	for pair := range slices.Chunk(c.flags, 2) {
		if pair[0] != "--filter" { // only filters add up
			answers = slices.DeleteFunc(answers, func(a string) bool { return strings.HasPrefix(a, pair[0]+" ") })
		}
		for part := range strings.SplitSeq(pair[1], ";") {
			answers = append(answers, pair[0]+" "+part)
		}
	}
	slices.Sort(answers)
	return fmt.Sprintf("%q %q", c.path, slices.Compact(answers))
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
	return layout.Open(ctx, c.path, o)
}

// reopens reports whether a run that was started on root reads the same images when it is resumed.
func (c command) reopens(ctx context.Context, dir string, root *layout.Root) bool {
	again, err := c.open(ctx, dir, reading.Options{Mode: reading.RecordedMode(root.DiffersFromLegacy()), Without: reading.ListUnrecorded(root.Revisions().String())})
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

	// A suggestion is one or more flags with their values, or an indented line that starts with another
	// path. Both are quoted for a shell.
	flagPattern  = regexp.MustCompile(`(--[a-z-]+) (` + shellWord + `)`)
	flagsPattern = regexp.MustCompile(flagPattern.String() + `(?: ` + flagPattern.String() + `)*`)
	pathPattern  = regexp.MustCompile(`(?m)^ +(` + shellWord + `)`)
)

const shellWord = `(?:'[^']*'|\\'|[^\s';` + "`" + `])+`

func unquote(word string) string { return strings.NewReplacer(`'\''`, "'", "'", "").Replace(word) }

// suggestedBy returns the commands that result from following each suggestion in an error message.
func (c command) suggestedBy(message string) (commands []command) {
	for _, m := range pathPattern.FindAllStringSubmatch(message, -1) {
		if path := unquote(m[1]); filepath.IsAbs(path) {
			commands = append(commands, command{path, c.flags})
		}
	}
	for _, text := range flagsPattern.FindAllString(message, -1) {
		flags := slices.Clone(c.flags)
		for _, m := range flagPattern.FindAllStringSubmatch(text, -1) {
			flags = append(flags, m[1], unquote(m[2]))
		}
		commands = append(commands, command{c.path, flags})
	}
	return commands
}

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
