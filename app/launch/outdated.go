package launch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"mp/app/localcluster"
	"mp/internal/quantity"
)

// This file makes a new run train on the images that its dataset has now.

// OutdatedError is returned by Plan.TrainLocally if the packs of a new run turn out to be older than
// their images. The run has been removed. It occurs only with Local.MayRestart.
type OutdatedError struct{ Changes string }

func (e OutdatedError) Error() string {
	return fmt.Sprintf("the dataset has changed since it was packed (%s)", e.Changes)
}

func (p Plan) mayRestart() bool {
	return p.previous == nil && p.Request.Local != nil && p.Request.Local.MayRestart
}

// comparesInBackground reports whether the job can start before its packs are known to be current.
func (b *builder) comparesInBackground() bool {
	return b.mayRestart() || b.keepsImages() || b.isDryRun()
}

type trainFunc func(context.Context) (localcluster.Result, error)

// awaitFunc is pack.Dataset.AwaitChanges.
type awaitFunc func(context.Context) (changes string, isCurrent bool)

// trainOnCurrentImages calls train, and returns an OutdatedError if the run must start again.
func (p Plan) trainOnCurrentImages(ctx context.Context, train trainFunc) (localcluster.Result, error) {
	if !p.mayRestart() {
		return train(ctx)
	}
	return trainUnlessChanged(ctx, train, p.Data.AwaitChanges, p.warnings)
}

// trainUnlessChanged stops train if awaitChanges returns any. A result counts only once that has returned.
// If the run ends too early to be checked or started again, it prints a warning to out.
func trainUnlessChanged(ctx context.Context, train trainFunc, awaitChanges awaitFunc, out io.Writer) (localcluster.Result, error) {
	watched, stop := context.WithCancel(ctx)
	defer stop()
	var changes string
	var isCurrent bool
	var comparison sync.WaitGroup
	comparison.Go(func() {
		changes, isCurrent = awaitChanges(watched)
		if changes != "" {
			stop()
		}
	})

	result, err := train(watched)
	if err != nil {
		stop()
	}
	comparison.Wait()
	if changes == "" && !isCurrent { // it may have advanced while the run was saving its checkpoint
		changes, isCurrent = awaitChanges(watched)
	}

	switch {
	case changes != "" && ctx.Err() == nil:
		return localcluster.Result{}, OutdatedError{Changes: changes}
	case isCurrent || errors.Is(err, localcluster.ErrNotStarted):
	case changes != "":
		fmt.Fprintf(out, "warning: %v. This run keeps the earlier images, also if it is resumed; "+
			"start a new run to train on the current ones.\n", OutdatedError{Changes: changes})
	default:
		fmt.Fprintln(out, "warning: the run stopped before its packs were compared with all image files, and keeps the packed images if it is resumed. "+
			"If you have deleted or edited images since they were packed, start a new run.")
	}
	return result, err
}

// noteSkippedImages states the final counts if packing has left out images, because the summary precedes it.
func (b *builder) noteSkippedImages() {
	if b.Data.Train == nil {
		return
	}
	if skipped := len(b.Data.Train.Skipped()) + len(b.Data.Val.Skipped()); skipped > 0 {
		b.addNote(fmt.Sprintf("using %d training and %d validation images, without %s (--skip-bad)",
			b.Data.Train.Len(), b.Data.Val.Len(), quantity.Count(skipped, "missing or unreadable image")))
	}
}
