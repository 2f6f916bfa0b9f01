package metrics

import (
	"cmp"
	"slices"
	"time"
)

// point locates a log record in a run's training. A log record is a logged step, epoch, validation, sample image
// or state. Records at the same point replace each other.
type point struct {
	epochs float64 // of training done
	update int     // orders the records that have the same epochs
	index  int     // orders the records of one update
}

func (p point) compare(o point) int {
	return cmp.Or(cmp.Compare(p.epochs, o.epochs), cmp.Compare(p.update, o.update), cmp.Compare(p.index, o.index))
}

// logRecord is the payload of an event, with what is needed to order it.
type logRecord[T any] struct {
	point
	time   time.Time
	origin *Origin // the event's sequence number in the NATS stream; may be nil
	value  *T
}

// timeSeries is the records of one kind, sorted by point.
type timeSeries[T any] []*logRecord[T]

// put inserts the payload of e, or replaces the record at the same point. It reports whether the record was added
// at the end.
func (s *timeSeries[T]) put(e Event, at point, value *T) (appended bool) {
	r := &logRecord[T]{at, e.Time, e.Origin, value}
	i, found := slices.BinarySearchFunc(*s, at, func(r *logRecord[T], p point) int { return r.compare(p) })
	if found {
		(*s)[i] = r
		return false
	}
	*s = slices.Insert(*s, i, r)
	return i == len(*s)-1
}

// upTo returns a copy of s without the records that lie beyond the given epochs and were logged before start.
func (s timeSeries[T]) upTo(epochs float64, start Event) timeSeries[T] {
	return slices.DeleteFunc(slices.Clone(s), func(r *logRecord[T]) bool {
		return r.epochs > epochs && Event{Time: r.time, Origin: r.origin}.Precedes(start)
	})
}

func (s timeSeries[T]) values() []T {
	values := make([]T, len(s))
	for i, r := range s {
		values[i] = *r.value
	}
	return values
}
