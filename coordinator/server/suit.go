package server

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"mp/coordinator/membership"
	"mp/job"
)

// Options that a job may leave open, by their names in job.Options.
const (
	openPrecision    = "precision"
	openChannelsLast = "channels-last"
	openThreads      = "threads"
)

// OpenOptions lists what a job leaves open beside the number of shards; said is what somebody has chosen for it.
func OpenOptions(s, said job.Spec) []string {
	var open []string
	if s.Recipe != job.RecipeCourse { // the course's jobs compute in fp32 everywhere
		if said.Precision == "" {
			open = append(open, openPrecision)
		}
		if d, err := job.Default(s); err == nil && !said.ChannelsLast && s.ChannelsLast == d.ChannelsLast { // said does not tell false from nothing
			open = append(open, openChannelsLast)
		}
	}
	if said.Threads == 0 {
		open = append(open, openThreads)
	}
	return open
}

// suit chooses the options that a job leaves open as is best for the workers with which it starts: the number format by the kind of their
// devices, the threads by the processors that each worker has to itself.
func suit(o membership.OpenJob) (options map[string]json.RawMessage, why string) {
	var s job.Spec
	if json.Unmarshal(o.Spec, &s) != nil || len(o.Workers) == 0 {
		return nil, ""
	}
	s.Shards = o.Shards
	options = map[string]json.RawMessage{}
	var reasons []string
	if slices.Contains(o.Open, openPrecision) || slices.Contains(o.Open, openChannelsLast) {
		format := suitFormat(&s, o)
		if slices.Contains(o.Open, openPrecision) {
			options[openPrecision] = fmt.Appendf(nil, "%q", s.Precision)
		}
		if slices.Contains(o.Open, openChannelsLast) {
			options[openChannelsLast] = fmt.Append(nil, s.ChannelsLast)
		}
		reasons = append(reasons, format)
	}
	if slices.Contains(o.Open, openThreads) {
		n := threadsFor(o)
		options[openThreads] = fmt.Append(nil, n)
		text := fmt.Sprintf("%d threads per worker", n)
		if n == 1 {
			text = "1 thread per worker"
		}
		reasons = append(reasons, text)
	}
	return options, strings.Join(reasons, "; ")
}

// suitFormat sets the number format and the layout that are fastest on all workers, and says why.
func suitFormat(s *job.Spec, o membership.OpenJob) (why string) {
	said := job.Spec{}
	if d, err := job.Default(*s); err == nil { // what the client would have chosen for its own device counts no more
		if slices.Contains(o.Open, openPrecision) {
			s.Precision = d.Precision
		} else {
			said.Precision = s.Precision
		}
		if slices.Contains(o.Open, openChannelsLast) {
			s.ChannelsLast = d.ChannelsLast
		} else {
			said.ChannelsLast = true
		}
	}
	var kinds []string
	var fits []job.Spec
	for _, w := range o.Workers {
		if w.Processor == "" || slices.Contains(kinds, w.Processor) {
			continue
		}
		one := *s
		job.Processor(w.Processor).Suit(&one, said)
		kinds, fits = append(kinds, w.Processor), append(fits, one)
	}
	if len(kinds) == 0 {
		return s.Precision
	}
	slices.Sort(kinds)
	devices := strings.Join(kinds, " and ")
	for _, f := range fits[1:] {
		if f.Precision != fits[0].Precision || f.ChannelsLast != fits[0].ChannelsLast {
			return fmt.Sprintf("%s, because the workers have different device types (%s)", s.Precision, devices)
		}
	}
	s.Precision, s.ChannelsLast = fits[0].Precision, fits[0].ChannelsLast
	return fmt.Sprintf("%s, the fastest on these devices (%s)", s.Precision, devices)
}

// threadsFor is how many threads each worker can use without taking processors from another: as few as the worker has that has fewest. A GPU
// needs one, unless it computes whole batches.
func threadsFor(o membership.OpenJob) int {
	on := map[string]int{} // workers by machine
	for _, w := range o.Workers {
		on[machineOf(w)]++
	}
	least := 0
	for _, w := range o.Workers {
		n := int(w.Cores)
		if w.Cores >= w.MachineCores { // others of the machine use the same
			n /= on[machineOf(w)]
		}
		if job.Processor(w.Processor).IsGPU() && o.Shards > 1 {
			n = 1
		}
		if n = max(n, 1); least == 0 || n < least {
			least = n
		}
	}
	return least
}

// machineOf tells machines apart: containers of one machine have names of their own, and the number of its boot behind them.
func machineOf(w membership.Hello) string {
	if _, boot, ok := strings.Cut(w.Machine, "/"); ok {
		return boot
	}
	return w.Machine
}
