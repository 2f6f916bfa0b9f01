package job

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/internal/sharding"
)

// Device is a CPU worker or a GPU that a job may use.
type Device struct {
	Processor Processor // empty: unknown
	Type      string    // devices of one type round alike
	Capacity  int       // compared between types, such as the number of multiprocessors; 0 counts as 1
}

// DeviceOffer is the input of Spec.PlanDevices.
type DeviceOffer struct {
	Devices  []Device // at least one
	Workers  int      // to plan the shards for; 0: the devices that are used
	Optional bool     // the user has not asked for these devices, so those that the batch cannot keep busy stay free
	Mixed    bool     // devices of different types may work together
	Prefer   string   // the type to use if it is offered

	// The options to choose. The job must have its recipe's defaults for them.
	OpenShards, OpenPrecision, OpenGPULayers bool
}

// DevicePlan is the result of Spec.PlanDevices.
type DevicePlan struct {
	Used       []int  // indices into DeviceOffer.Devices
	OtherTypes []int  // the devices that are left out because of their type
	Format     string // the precision and its reason
	Faster     string // the clause of Processor.ApplyDefaults
}

// PlanDevices chooses the devices of a job, and sets the open options that follow from them: shards, precision
// and GPU layers. `mp train` and the coordinator both call it, so the same devices give the same weights.
func (s *Spec) PlanDevices(o DeviceOffer) DevicePlan {
	var p DevicePlan
	chosen := o.chooseType()
	for i, d := range o.Devices {
		if o.Mixed || d.Type == chosen {
			p.Used = append(p.Used, i)
		} else {
			p.OtherTypes = append(p.OtherTypes, i)
		}
	}
	if o.Optional {
		p.Used = p.Used[:min(len(p.Used), s.countUsefulGPUs(o.OpenShards))]
	}

	var processors []Processor
	for _, i := range p.Used {
		if x := o.Devices[i].Processor; x != "" && !slices.Contains(processors, x) {
			processors = append(processors, x)
		}
	}

	onGPUs := slices.ContainsFunc(processors, Processor.IsGPU)
	switch workers := cmp.Or(o.Workers, len(p.Used)); {
	case o.OpenShards && onGPUs:
		s.Shards = sharding.ForGPUs(workers, s.BatchSize)
	case o.OpenShards:
		s.Shards = sharding.ForCPUs(workers, s.BatchSize)
	}
	if o.OpenGPULayers && onGPUs {
		s.GPULayers = LayersTuned
	}
	p.Format, p.Faster = s.chooseFormat(o, processors)
	return p
}

// chooseType returns the preferred type if it is offered, and otherwise the first with the largest total capacity.
func (o DeviceOffer) chooseType() string {
	capacity := map[string]int{}
	for _, d := range o.Devices {
		capacity[d.Type] += max(d.Capacity, 1)
	}
	if capacity[o.Prefer] > 0 {
		return o.Prefer
	}
	return slices.MaxFunc(o.Devices, func(a, b Device) int { return capacity[a.Type] - capacity[b.Type] }).Type
}

// countUsefulGPUs returns the number of GPUs that the job can keep busy.
func (s Spec) countUsefulGPUs(openShards bool) int {
	byBatch := max(1, s.BatchSize/sharding.MinGPUImages)
	byShards := s.RecordedShardChanges().Most(s.Shards)
	switch {
	case openShards:
		return byBatch
	case s.MayReshard():
		return max(byBatch, byShards)
	}
	return byShards
}

// chooseFormat sets the open precision to the one that is fastest on all processors. If these
// disagree, the default stays. It returns DevicePlan's Format and Faster.
func (s *Spec) chooseFormat(o DeviceOffer, processors []Processor) (format, faster string) {
	if len(processors) == 0 {
		return s.Precision, ""
	}
	var explicit Spec
	if !o.OpenPrecision {
		explicit.Precision = s.Precision
	}

	var names []string
	var candidates []Spec
	for _, p := range slices.Sorted(slices.Values(processors)) {
		candidate := *s
		faster = p.ApplyDefaults(&candidate, explicit)
		names = append(names, string(p))
		candidates = append(candidates, candidate)
	}

	devices := strings.Join(names, " and ")
	agree := len(slices.Compact(candidates)) == 1
	if agree {
		*s = candidates[0]
	} else {
		faster = ""
	}

	switch {
	case !o.OpenPrecision:
		return s.Precision + ", as set in the job", faster
	case !agree:
		return fmt.Sprintf("%s, because the workers have different device types (%s)", s.Precision, devices), faster
	case s.AdvAhead && slices.Contains(processors, OldGPU):
		return fmt.Sprintf("%s, because --adv-ahead cannot use fp16 (%s)", s.Precision, devices), faster
	}
	return fmt.Sprintf("%s, the fastest on these devices (%s)", s.Precision, devices), faster
}
