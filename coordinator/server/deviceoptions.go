package server

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"mp/coordinator/membership"
	"mp/internal/job"
)

// Options that a job may leave open, by their names in job.Options.
const (
	openPrecision    = "precision"
	openChannelsLast = "channels-last"
	openThreads      = "threads"

	// OpenGPULayers is not among OpenOptions, because whether it is open depends on the job's source.
	OpenGPULayers = "gpu-layers"
)

// OpenOptions lists the options, other than the number of shards, that a job leaves for the
// coordinator to choose. explicit holds the options set by the user.
func OpenOptions(s, explicit job.Spec) []string {
	var open []string
	if s.Recipe != job.RecipeCourse { // the course recipe always uses fp32
		if explicit.Precision == "" {
			open = append(open, openPrecision)
		}
		// explicit cannot distinguish false from unset
		if d, err := job.Default(s); err == nil && !explicit.ChannelsLast && s.ChannelsLast == d.ChannelsLast {
			open = append(open, openChannelsLast)
		}
	}
	if explicit.Threads == 0 {
		open = append(open, openThreads)
	}
	return open
}

// resolveDeviceOptions chooses a job's open options for the workers that it starts with
// (o.Workers): precision, memory format and GPU layers by device type, and threads by the cores available to
// each worker. It returns their JSON values and an explanation for the user.
func resolveDeviceOptions(o membership.UnresolvedJob) (options map[string]json.RawMessage, reason string) {
	var s job.Spec
	if json.Unmarshal(o.Spec, &s) != nil || len(o.Workers) == 0 {
		return nil, ""
	}
	s.Shards = o.Shards
	options = map[string]json.RawMessage{}
	var reasons []string
	if slices.Contains(o.AutoOptions, openPrecision) || slices.Contains(o.AutoOptions, openChannelsLast) {
		format := chooseFormat(&s, o)
		if slices.Contains(o.AutoOptions, openPrecision) {
			options[openPrecision] = fmt.Appendf(nil, "%q", s.Precision)
		}
		if slices.Contains(o.AutoOptions, openChannelsLast) {
			options[openChannelsLast] = fmt.Append(nil, s.ChannelsLast)
		}
		reasons = append(reasons, format)
	}
	hasGPU := slices.ContainsFunc(o.Workers, func(w membership.Hello) bool { return job.Processor(w.Processor).IsGPU() })
	if slices.Contains(o.AutoOptions, OpenGPULayers) && hasGPU {
		options[OpenGPULayers] = fmt.Appendf(nil, "%q", job.LayersFused)
		reasons = append(reasons, "fused GPU layers") // without a reason, job.yaml would stay as submitted
	}
	if slices.Contains(o.AutoOptions, openThreads) {
		n := threadsPerWorker(o)
		options[openThreads] = fmt.Append(nil, n)
		text := fmt.Sprintf("%d threads per worker", n)
		if n == 1 {
			text = "1 thread per worker"
		}
		reasons = append(reasons, text)
	}
	return options, strings.Join(reasons, "; ")
}

// chooseFormat sets the precision and memory format in s to those that are fastest on all workers,
// where the job leaves them open (o.AutoOptions). If the workers' device types disagree, it uses
// the job's defaults. It returns the precision with the reason, for the user.
func chooseFormat(s *job.Spec, o membership.UnresolvedJob) (reason string) {
	explicit := job.Spec{}
	if d, err := job.Default(*s); err == nil { // discard the client's choices for its own device
		if slices.Contains(o.AutoOptions, openPrecision) {
			s.Precision = d.Precision
		} else {
			explicit.Precision = s.Precision
		}
		if slices.Contains(o.AutoOptions, openChannelsLast) {
			s.ChannelsLast = d.ChannelsLast
		} else {
			explicit.ChannelsLast = true
		}
	}
	var kinds []string
	var candidates []job.Spec
	for _, w := range o.Workers {
		if w.Processor == "" || slices.Contains(kinds, w.Processor) {
			continue
		}
		spec := *s
		job.Processor(w.Processor).ApplyDefaults(&spec, explicit)
		kinds, candidates = append(kinds, w.Processor), append(candidates, spec)
	}
	if len(kinds) == 0 {
		return s.Precision
	}
	slices.Sort(kinds)
	devices := strings.Join(kinds, " and ")
	for _, f := range candidates[1:] {
		if f.Precision != candidates[0].Precision || f.ChannelsLast != candidates[0].ChannelsLast {
			return fmt.Sprintf("%s, because the workers have different device types (%s)", s.Precision, devices)
		}
	}
	s.Precision, s.ChannelsLast = candidates[0].Precision, candidates[0].ChannelsLast
	return fmt.Sprintf("%s, the fastest on these devices (%s)", s.Precision, devices)
}

// threadsPerWorker returns the largest thread count that oversubscribes no worker's cores. A GPU
// worker needs one thread, unless the batch is a single shard.
func threadsPerWorker(o membership.UnresolvedJob) int {
	perMachine := map[string]int{} // workers by machine
	for _, w := range o.Workers {
		perMachine[machineID(w)]++
	}
	least := 0
	for _, w := range o.Workers {
		n := int(w.Cores)
		if w.Cores >= w.MachineCores { // not pinned, so it shares the cores with the machine's other workers
			n /= perMachine[machineID(w)]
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

// machineID identifies a worker's physical machine. Containers on one machine have different names,
// followed by the same boot ID.
func machineID(w membership.Hello) string {
	if _, boot, ok := strings.Cut(w.Machine, "/"); ok {
		return boot
	}
	return w.Machine
}
