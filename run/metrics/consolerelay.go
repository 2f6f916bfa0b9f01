package metrics

import (
	"fmt"
	"strings"

	"mp/internal/plain"
	"mp/internal/progressbar"
	"mp/internal/quantity"
)

// This file has the output of a Console that another program reads and displays; see ConsoleConfig.IsRelayed.

// relayedWarning formats a warning as one line with the prefix of all other warnings.
func relayedWarning(s Message) string {
	text := s.Text
	if s.Advice != "" {
		text += "; " + s.Advice
	}
	return "warning: " + plain.Escape(strings.Join(strings.Fields(text), " "))
}

// runBar is one progress bar for a whole run, which replaces the rows of steps, epochs and validations.
type runBar struct {
	progressbar.Bar
	epoch, loss, validation, left string
	hidesTop1                     bool
}

// update applies e, and reports whether the bar replaces its row.
func (b *runBar) update(e Event) bool {
	switch {
	case e.Start != nil:
		b.Title = "train"
		b.Done = int64(e.Start.Update)
		b.Total = int64(e.Start.Updates)
		return false
	case e.Step != nil:
		b.advance(e.Step.Update, e.Step.Epoch, e.Step.Epochs)
		b.loss = "loss " + formatLoss(e.Step.Loss)
		b.left = quantity.FormatSeconds(e.Step.ETASeconds) + " left"
	case e.Epoch != nil:
		b.advance(e.Epoch.Update, e.Epoch.Epoch, e.Epoch.Epochs)
		b.loss = "loss " + formatLoss(e.Epoch.Loss)
	case e.Validation != nil:
		b.advance(e.Validation.Update, e.Validation.Epoch, e.Validation.Epochs)
		b.validation = "top-1 " + formatPercent(e.Validation.Top1)
		if b.hidesTop1 {
			b.validation = "validation loss " + formatLoss(e.Validation.Loss)
		}
		if robust := e.Validation.Robust; robust != nil {
			b.validation += ", robust " + formatPercent(robust.Top1)
		}
	default:
		return false
	}

	b.Details = nil
	for _, detail := range []string{b.epoch, b.validation, b.left, b.loss} {
		if detail != "" {
			b.Details = append(b.Details, detail)
		}
	}
	return true
}

func (b *runBar) advance(update, epoch, epochs int) {
	b.Done = int64(update)
	b.epoch = fmt.Sprint("epoch ", formatRatio(epoch, epochs))
}
