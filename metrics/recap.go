package metrics

import (
	"fmt"
	"slices"
)

// Recap repeats the records of a run that `mp verify` requires. A worker sends one when it takes over reporting, because its predecessor
// may have been killed with events in its queue. Recorders do not store it, but add what their log lacks.
type Recap struct {
	Start       *Start       `json:"start,omitempty"` // the run's first; nil: unknown
	Validations []Validation `json:"validations"`     // from the training state, so without timings and warnings
}

// Recover returns the events of a recap that the logs lack, with its time, and notes them.
func (c *Coverage) Recover(e Event) (lost []Event) {
	recap := e.Recap
	e.Recap, e.Origin = nil, nil // sinks keep one event per origin
	add := func(kind Kind, start *Start, v *Validation) {
		e.Kind, e.Start, e.Validation = kind, start, v
		c.Add(e)
		lost = append(lost, e)
	}
	if !c.started && recap.Start != nil {
		add(KindStart, recap.Start, nil)
	}
	for _, v := range recap.Validations {
		if c.started && v.Epoch > c.before && !c.epochs[v.Epoch].has(v) {
			add(KindValidation, nil, &v)
		}
	}
	return lost
}

// result tells apart the validations of an epoch that a resumed run repeats with other options. As text, NaN equals NaN.
func (v Validation) result() string { return fmt.Sprint(v.Update, v.Top1, v.Loss) }

func (e *covered) has(v Validation) bool { return e != nil && slices.Contains(e.results, v.result()) }
