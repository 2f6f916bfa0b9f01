package server

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"mp/coordinator/membership"
	"mp/internal/machineid"
	"mp/run/job"
)

// Options that a job may leave open, by their names in job.Options.
const (
	openPrecision    = "precision"
	openChannelsLast = "channels-last" // only clients up to a38c6559 leave it open; it gets the recipe's default
	openThreads      = "threads"

	// OpenGPULayers is not among OpenOptions, because whether it is open depends on the job's source.
	OpenGPULayers = "gpu-layers"
)

// OpenOptions lists the options, other than the number of shards, that a job leaves for the
// coordinator to choose. explicit holds the options set by the user.
func OpenOptions(s, explicit job.Spec) []string {
	var open []string
	if s.Recipe != job.RecipeCourse && explicit.Precision == "" { // the course recipe always uses fp32
		open = append(open, openPrecision)
	}
	if explicit.Threads == 0 {
		open = append(open, openThreads)
	}
	return open
}

// resolveDeviceOptions chooses a job's open options for the workers that it starts with
// (o.Workers): shards, precision and GPU layers by device type, and threads by the cores available to
// each worker. It returns their JSON values and an explanation for the user.
func resolveDeviceOptions(o membership.UnresolvedJob) (options map[string]json.RawMessage, reason string) {
	var s job.Spec
	if json.Unmarshal(o.Spec, &s) != nil || len(o.Workers) == 0 {
		return nil, ""
	}
	plan := planDevices(&s, o)
	options = map[string]json.RawMessage{}
	if o.AutoShards {
		options["shards"] = fmt.Append(nil, s.Shards)
	}
	var reasons []string
	if slices.Contains(o.AutoOptions, openPrecision) {
		options[openPrecision] = fmt.Appendf(nil, "%q", s.Precision)
	}
	if slices.Contains(o.AutoOptions, openChannelsLast) {
		options[openChannelsLast] = fmt.Append(nil, s.ChannelsLast)
	}
	if s.Recipe != job.RecipeCourse { // which always uses fp32
		reasons = append(reasons, plan.Format)
	}
	if slices.Contains(o.AutoOptions, OpenGPULayers) && s.GPULayers != "" {
		options[OpenGPULayers] = fmt.Appendf(nil, "%q", s.GPULayers)
		reasons = append(reasons, s.GPULayers+" GPU layers") // without a reason, job.yaml would stay as submitted
	}
	if slices.Contains(o.AutoOptions, openThreads) {
		n := threadsPerWorker(o, s.Shards)
		options[openThreads] = fmt.Append(nil, n)
		text := fmt.Sprintf("%d threads per worker", n)
		if n == 1 {
			text = "1 thread per worker"
		}
		reasons = append(reasons, text)
	}
	if job.Processor(o.Workers[0].Processor).IsGPU() && min(o.Planned, s.Shards, s.BatchSize) > 0 {
		reasons = append(reasons, s.EstimateGPUUse(o.Planned, 0).Lines()...)
	}
	return options, strings.Join(reasons, "; ")
}

// planDevices sets the open options of s, except for the threads. The scheduler has already chosen the device type.
func planDevices(s *job.Spec, o membership.UnresolvedJob) job.DevicePlan {
	offer := job.DeviceOffer{
		Workers: o.Planned, OpenShards: o.AutoShards, OpenPrecision: slices.Contains(o.AutoOptions, openPrecision),
		OpenGPULayers: slices.Contains(o.AutoOptions, OpenGPULayers),
	}
	for _, w := range o.Workers {
		offer.Devices = append(offer.Devices, job.Device{Processor: job.Processor(w.Processor)})
	}
	if d, err := job.Default(*s); err == nil { // discard the client's choices for its own device
		if offer.OpenPrecision {
			s.Precision = d.Precision
		}
		if slices.Contains(o.AutoOptions, openChannelsLast) {
			s.ChannelsLast = d.ChannelsLast
		}
	}
	return s.PlanDevices(offer)
}

// threadsPerWorker returns the largest thread count that oversubscribes no worker's cores. A GPU
// worker needs one thread, unless the batch is a single shard.
func threadsPerWorker(o membership.UnresolvedJob, shards int) int {
	perMachine := map[string]int{} // workers by machine
	for _, w := range o.Workers {
		perMachine[machineid.Node(w.Machine)]++
	}
	least := 0
	for _, w := range o.Workers {
		n := int(w.Cores)
		if w.Cores >= w.MachineCores { // not pinned, so it shares the cores with the machine's other workers
			n /= perMachine[machineid.Node(w.Machine)]
		}
		if job.Processor(w.Processor).IsGPU() && shards > 1 {
			n = 1
		}
		if n = max(n, 1); least == 0 || n < least {
			least = n
		}
	}
	return least
}
