package propose

import (
	"context"
	"errors"

	"mp/data/layout"
	"mp/data/layout/reading"
)

// Run describes how an earlier run has read a dataset.
type Run struct {
	Dir         string
	Options     reading.Options // its flags and conventions
	Description string          // the one that it has stored, or empty
	// Accepts reports whether root, which was opened with the options, has exactly the run's training images and labels.
	Accepts func(o reading.Options, root *layout.Root) bool
}

// Recover returns the options that reproduce the run's reading. It tries the run's description or, without one, its flags
// and every proposal, under the conventions of each release.
func Recover(ctx context.Context, run Run) (reading.Options, bool) {
	run.Options.IsRecorded = true
	tried := map[uint64]bool{}
	try := func(o reading.Options) (reading.Options, bool) {
		for _, o.Legacy = range append([]reading.Legacy{o.Legacy}, reading.ListLegacies()...) {
			root, err := layout.Open(ctx, run.Dir, o)
			if err != nil {
				break
			}
			digest := measureOutcome(root, "").digest
			if !tried[digest] && run.Accepts(o, root) {
				return o, true
			}
			tried[digest] = true
		}
		return o, false
	}

	if run.Description != "" {
		return try(run.Options.WithDescription(run.Description))
	}
	if o, ok := try(run.Options); ok {
		return o, true
	}
	for _, description := range listDescriptions(ctx, run) {
		if o, ok := try(run.Options.WithDescription(description)); ok {
			return o, true
		}
	}
	return run.Options, false
}

// listDescriptions returns the descriptions of all proposals that open the run's dataset.
func listDescriptions(ctx context.Context, run Run) (descriptions []string) {
	ctx, cancel := context.WithTimeout(ctx, maxTrialTime)
	defer cancel()

	question := &reading.AmbiguityError{Dir: run.Dir}
	root, err := layout.Open(ctx, run.Dir, run.Options)
	if asked, ok := errors.AsType[*reading.AmbiguityError](err); ok {
		question = asked
	} else if err == nil {
		question.Dir = root.Dir()
	}
	question.IsOpen = true
	question.Alternatives = append(question.Alternatives, reading.Choose("split-column", reading.None, ""))

	s := newAnswerSearch(run.Dir, run.Options)
	s.acceptsAbsurd = true
	for _, a := range s.search(ctx, question) {
		if a.outcome != nil {
			descriptions = append(descriptions, a.outcome.description)
		}
	}
	return descriptions
}
