package propose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mp/data/layout"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/bounded"
	"mp/internal/shell"
)

// Limits of the search for answers, each of which opens the dataset again.
const (
	maxTrials        = 120
	maxTrialTime     = 20 * time.Second
	maxFollowUps     = 5
	maxOpenFollowUps = 1 // those that get all proposals again
	// Beyond this number of answers, a question that recurs gets only its first answer.
	maxCombinedAnswers  = 12
	maxPrintedFollowUps = 3
)

// answer is an alternative that has been extended until no question is left.
type answer struct {
	reading.Alternative
	outcome   *outcome // nil if it has not been tried
	followUps []string // the reasons of the further questions that it answers
}

// answerSearch tries the alternatives of a dataset's questions.
type answerSearch struct {
	dir           string
	options       reading.Options
	trials        map[string]trial // by flags
	proposals     map[reading.Choices][]reading.Alternative
	found         int
	explored      map[string]bool // by topicOf
	isExpanding   bool            // further questions get all their answers, not only the first usable one
	acceptsAbsurd bool
	failure       error // of the first answer that cannot be opened
}

// trial is the result of opening the dataset with an answer. Both pointers are nil if that fails.
type trial struct {
	outcome  *outcome
	question *reading.AmbiguityError
	command  string // writes its description
	isAbsurd bool
}

// CompleteQuestion improves the question, if any, in an error of Open with the same arguments. Its
// alternatives then also answer the questions that would follow, and state the images and classes that
// they give. Those that fail or repeat another are removed, and so are absurd ones unless no other is left.
func CompleteQuestion(ctx context.Context, dir string, o reading.Options, err error) {
	question, ok := errors.AsType[*reading.AmbiguityError](err)
	if !ok || question.IsComplete {
		return
	}
	question.IsComplete = true
	ctx, cancel := context.WithTimeout(ctx, maxTrialTime)
	defer cancel()

	s := newAnswerSearch(dir, o)
	answers := s.search(ctx, question)
	answers = mergeFolds(answers)

	question.Failure = s.failure
	question.Alternatives = nil
	topics := map[string]bool{topicOf(question.Reason): true}
	for _, a := range answers {
		question.Alternatives = append(question.Alternatives, a.Alternative)
		for _, reason := range a.followUps {
			if !topics[topicOf(reason)] && len(question.FollowUps) < maxPrintedFollowUps {
				topics[topicOf(reason)] = true
				question.FollowUps = append(question.FollowUps, reason)
			}
		}
	}
}

func newAnswerSearch(dir string, o reading.Options) *answerSearch {
	o.SaveIndex = false
	o.Progress = nil
	o.Choices = o.RelativeTo(dir)
	return &answerSearch{dir: dir, options: o, trials: map[string]trial{}, explored: map[string]bool{}, proposals: map[reading.Choices][]reading.Alternative{}}
}

// search returns the answers to a question that give different datasets.
func (s *answerSearch) search(ctx context.Context, question *reading.AmbiguityError) []answer {
	answers := s.tryAll(ctx, question, answer{}) // so that no single alternative uses up the limits
	if len(answers) == 0 {
		s.acceptsAbsurd = true
		answers = s.tryAll(ctx, question, answer{})
	}

	s.isExpanding = true
	s.found = 0
	expanded := slices.DeleteFunc(s.tryAll(ctx, question, answer{}), func(a answer) bool { return a.outcome == nil })
	return selectAnswers(append(expanded, answers...))
}

// listAlternatives returns those of a question that has followed an answer, and all proposals if it is open.
func (s *answerSearch) listAlternatives(ctx context.Context, question *reading.AmbiguityError, given answer) []reading.Alternative {
	if !question.IsOpen || len(given.followUps) > maxOpenFollowUps || strings.HasPrefix(given.Keys, "train:") {
		return question.Alternatives
	}
	o := s.options
	o.Choices = o.With(given.Flags...)
	if _, isListed := s.proposals[o.Choices]; !isListed {
		s.proposals[o.Choices] = listProposals(ctx, question.Dir, o, !given.hasFlag("filter") && !given.hasFlag("val-data"))
	}

	// A further question may get only its first answer, which should use the files if any does.
	all := slices.Concat(question.Alternatives, s.proposals[o.Choices])
	ignores := func(a reading.Alternative) int { return strings.Count(a.String(), "--ignore ") * len(given.followUps) }
	slices.SortStableFunc(all, func(a, b reading.Alternative) int { return ignores(a) - ignores(b) })
	return all
}

// topicOf returns a question's reason without the values and counts that depend on earlier answers.
func topicOf(reason string) string {
	before, rest, _ := strings.Cut(reason, "(")
	return naming.MaskNumbers(before + rest[strings.LastIndexByte(rest, ')')+1:])
}

// tryAll returns the answers that extend given with the alternatives of its question.
func (s *answerSearch) tryAll(ctx context.Context, question *reading.AmbiguityError, given answer) (answers []answer) {
	topic := topicOf(question.Reason)
	needsOne := given.followUps != nil && (!s.isExpanding || s.explored[topic] && s.found >= maxCombinedAnswers)
	s.explored[topic] = s.isExpanding

	for _, a := range s.listAlternatives(ctx, question, given) {
		if given.isRevokedBy(a) {
			continue
		}
		if answers = append(answers, s.try(ctx, given.extend(a))...); needsOne && len(answers) > 0 {
			break
		}
	}
	return answers
}

// try returns a with its outcome, its extensions if it leads to another question, or nothing if it is unusable.
func (s *answerSearch) try(ctx context.Context, a answer) []answer {
	t, isTried := s.open(ctx, a)
	switch {
	case !isTried, t.question != nil && len(a.followUps) > maxFollowUps:
		if a.Keys != "" { // a description is not checked, so only a tried one is offered
			return nil
		}
		return []answer{a}
	case t.question != nil && !slices.Contains(a.followUps, t.question.Reason):
		a.followUps = append(slices.Clip(a.followUps), t.question.Reason)
		return s.tryAll(ctx, t.question, a)
	case t.outcome == nil, t.isAbsurd && !s.acceptsAbsurd:
		return nil
	}

	a.outcome = t.outcome
	a.Command = t.command
	s.found++
	return []answer{a}
}

// open returns the trial of a, unless the limits are reached.
func (s *answerSearch) open(ctx context.Context, a answer) (t trial, isTried bool) {
	t, isTried = s.trials[a.key()]
	if isTried || len(s.trials) >= maxTrials || ctx.Err() != nil {
		return t, isTried
	}

	o := s.apply(a)
	root, err := layout.Open(ctx, cmp.Or(a.Path, s.dir), o)
	if err != nil && ctx.Err() != nil {
		return t, false
	}

	t.question, _ = errors.AsType[*reading.AmbiguityError](err)
	if err == nil {
		t.outcome = measureOutcome(root, a.Path+o.ImageColumn)
		t.command = formatCommand(root)
		t.isAbsurd = !o.IsForEvaluation() && t.outcome.isAbsurd(a.hasFlag("split-values"))
	} else if t.question == nil && s.failure == nil {
		s.failure = err
	}

	s.trials[a.key()] = t
	return t, true
}

// apply returns the options that an answer gives.
func (s *answerSearch) apply(a answer) reading.Options {
	o := s.options
	o.Choices = o.With(a.Flags...)
	if a.Keys != "" {
		existing, _ := filetree.ReadText(filepath.Join(s.dir, naming.DescriptionFile), bounded.MaxYAMLBytes) // most datasets have none
		o.Description = existing + "\n" + a.Keys
	}
	return o
}

// formatCommand returns the shell command that writes the description of root to its dataset.yaml.
func formatCommand(root *layout.Root) string {
	return fmt.Sprintf("printf '%%s\\n' %s > %s", shell.Quote(root.DescriptionLine()), shell.QuotePath(filepath.Join(root.Dir(), naming.DescriptionFile)))
}

// key is equal for answers that differ only in the order of their flags.
func (a answer) key() string {
	return fmt.Sprintf("%q %q %q", a.Path, a.Keys, reading.Choices{}.With(a.Flags...))
}

// isRevokedBy reports whether next would take back an earlier answer in a, and so bring back its question.
func (a answer) isRevokedBy(next reading.Alternative) bool {
	return a.extend(next).key() == a.key() || slices.ContainsFunc(a.Flags, func(f reading.Flag) bool {
		isFinal := f.Name == "group-column" || f.Name == "val-data" || f.Name == "labels"
		return isFinal && answer{Alternative: next}.hasFlag(f.Name) && !slices.Contains(next.Flags, f)
	})
}

func (a answer) hasFlag(name string) bool {
	return slices.ContainsFunc(a.Flags, func(f reading.Flag) bool { return f.Name == name })
}

// extend returns a with the flags of next, which replace those of the same name.
func (a answer) extend(next reading.Alternative) answer {
	isReplaced := func(f reading.Flag) bool { return answer{Alternative: next}.hasFlag(f.Name) }
	a.Flags = append(slices.DeleteFunc(slices.Clone(a.Flags), isReplaced), next.Flags...)
	a.Path = cmp.Or(next.Path, a.Path)
	if !strings.Contains(a.Keys, next.Keys) {
		a.Keys += next.Keys
	}
	if !strings.Contains(a.Meaning, next.Meaning) {
		a.Meaning = strings.TrimPrefix(a.Meaning+"; "+next.Meaning, "; ")
	}
	return a
}

// selectAnswers keeps the shortest of the answers that give the same dataset.
func selectAnswers(all []answer) (kept []answer) {
	for _, a := range all {
		i := slices.IndexFunc(kept, func(other answer) bool {
			isSameDataset := a.outcome != nil && other.outcome != nil && a.outcome.digest == other.outcome.digest
			return isSameDataset || a.key() == other.key()
		})
		if i < 0 {
			kept = append(kept, a)
		} else if a.isShorterThan(kept[i]) {
			kept[i] = a
		}
	}
	return kept
}

// isShorterThan prefers flags to a file, and then fewer flags. A held-out group equals a split only by chance.
func (a answer) isShorterThan(other answer) bool {
	if isGrouped := a.hasFlag("group-column"); isGrouped != other.hasFlag("group-column") {
		return !isGrouped
	}
	return cmp.Or(cmp.Compare(min(len(a.Keys), 1), min(len(other.Keys), 1)), cmp.Compare(len(a.Flags), len(other.Flags))) < 0
}

// mergeFolds makes one answer of those that differ only in the number of a fold, and sets each Outcome.
func mergeFolds(all []answer) (merged []answer) {
	for len(all) > 0 {
		first := all[0]
		outcomes := []*outcome{first.outcome}
		own := ""
		var others []string

		all = slices.DeleteFunc(all[1:], func(a answer) bool {
			from, to := findFoldNumbers(first.String(), a.String())
			isFold := from != "" && cmp.Or(own, from) == from && first.outcome.isFoldOf(a.outcome)
			if isFold {
				outcomes = append(outcomes, a.outcome)
				own = from
				others = append(others, to)
			}
			return isFold
		})

		first.Outcome = describeOutcomes(outcomes)
		if others != nil {
			first.Meaning = fmt.Sprintf("one of %d folds; for another, replace %s with %s", len(outcomes), own, strings.Join(others, ", "))
		}
		merged = append(merged, first)
	}
	return merged
}

// findFoldNumbers returns the numbers whose exchange turns a into b, or empty strings.
func findFoldNumbers(a, b string) (from, to string) {
	if naming.MaskNumbers(a) != naming.MaskNumbers(b) {
		return "", ""
	}

	others := naming.Number.FindAllString(b, -1)
	for i, number := range naming.Number.FindAllString(a, -1) {
		if number == others[i] {
			continue
		}
		if from != "" && (from != number || to != others[i]) {
			return "", ""
		}
		from = number
		to = others[i]
	}
	return from, to
}
