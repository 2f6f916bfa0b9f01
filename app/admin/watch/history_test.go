package watch

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"mp/protocol/mppb"
	"mp/run/metrics"
)

// validatedUpdates collects the updates of the emitted validations.
type validatedUpdates []int

func (v *validatedUpdates) Emit(e metrics.Event) { *v = append(*v, e.Validation.Update) }

func TestSlowBacklogOfFinishedJob(t *testing.T) {
	const validations = 10
	tests := map[string]struct {
		search, interval time.Duration // to find the NATS server, and before each of its events
		delivered        int           // events after which the server stalls, unless they are all
		want             []int
		wantWarning      bool
	}{
		"fast":              {delivered: validations, want: []int{9, 10}},
		"slow search":       {search: 12 * time.Second, delivered: validations, want: []int{9, 10}},
		"long backlog":      {interval: 4 * time.Second, delivered: validations, want: []int{9, 10}},
		"both":              {search: 12 * time.Second, interval: 4 * time.Second, delivered: validations, want: []int{9, 10}},
		"no event arrives":  {wantWarning: true},
		"the server stalls": {search: 12 * time.Second, delivered: 4, want: []int{3, 4}, wantWarning: true},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log strings.Builder
				var got validatedUpdates
				w := newWatcher(Options{History: 2, Logger: slog.New(slog.NewTextHandler(&log, nil))})
				w.out = &got
				go func() {
					time.Sleep(test.search)
					w.events <- receivedEvent{backlogChange: 1}
					w.events <- receivedEvent{backlogChange: -1} // the search has ended
					for update := 1; update <= test.delivered; update++ {
						time.Sleep(test.interval)
						e := metrics.Event{Time: time.Now(), Kind: metrics.KindValidation, Validation: &metrics.Validation{Update: update}}
						w.events <- receivedEvent{Event: e, stored: true}
					}
					if test.delivered == validations {
						w.events <- receivedEvent{backlogChange: -1}
					}
				}()

				if _, err := w.emitReceived(t.Context(), &mppb.Job{State: mppb.Job_DONE}, nil); err != nil {
					t.Fatal(err)
				}
				if !slices.Equal(got, test.want) {
					t.Errorf("got the validations %v, want %v", got, test.want)
				}
				if warned := strings.Contains(log.String(), "incomplete"); warned != test.wantWarning {
					t.Errorf("got the log %q, want a warning: %t", log.String(), test.wantWarning)
				}
			})
		})
	}
}
