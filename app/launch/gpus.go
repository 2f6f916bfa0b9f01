package launch

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize/english"

	"mp/internal/quantity"
	"mp/internal/sharding"
	"mp/run/job"
)

// GPU is a GPU of this machine.
type GPU struct {
	job.Device
	Name string
}

// planGPUs chooses among the GPUs in d.Workers, sets the options of s that follow from them, and explains the choice.
func (r deviceRequest) planGPUs(s *job.Spec, d Devices) Devices {
	offer := r.newOffer()
	offered := d.Workers
	for _, index := range offered {
		offer.Devices = append(offer.Devices, r.findGPU(index).Device)
	}

	// Only GPUs that the user lists are mixed, because the run is then not reproducible.
	isListed := r.gpus != "" && r.gpus != "all"
	obstacle := findMixingObstacle(*s)
	haveOtherTypes := slices.ContainsFunc(offer.Devices, func(x job.Device) bool { return x.Type != offer.Devices[0].Type })
	offer.Mixed = isListed && haveOtherTypes && obstacle == ""
	offer.Optional = r.gpus == ""
	offer.Prefer = r.resumedType

	plan := s.PlanDevices(offer)
	pick := func(indices []int) (gpus []string) {
		for _, i := range indices {
			gpus = append(gpus, offered[i])
		}
		return gpus
	}
	d.Workers = pick(plan.Used)
	d.Mixed = offer.Mixed

	n := len(d.Workers)
	d.Use = s.EstimateGPUUse(n, r.resumedStep)
	d.Reason = quantity.Count(n, "worker on GPU "+d.Workers[0], "GPU workers")
	if r.gpus != "" {
		d.Reason = quantity.Count(n, "GPU worker") + " (--gpus)"
	}
	if usable := len(offered) - len(plan.OtherTypes); n < usable {
		advice := fmt.Sprintf("--shards %d uses only %d of the %d GPUs", s.Shards, n, usable)
		if offer.OpenShards {
			advice = fmt.Sprintf("a batch of %d keeps only %d of the %d GPUs busy, with %d images each; %s or --gpus all uses every GPU",
				s.BatchSize, n, usable, sharding.MinGPUImages, s.SuggestBatch(usable))
		}
		d.Reason += "; " + advice
		d.Use.Advice = append(d.Use.Advice, advice)
	}
	d.Reason += plan.Faster

	switch {
	case d.Mixed:
		d.TypeWarning = fmt.Sprintf("%s round differently, so this run is not reproducible bit for bit; list GPUs of one model to avoid that", r.describeGPUs(offered))
	case haveOtherTypes:
		remedy := fmt.Sprintf("--gpus %s uses them together, but the run is then not reproducible", strings.Join(offered, ","))
		if obstacle != "" {
			remedy = "they cannot be used together with " + obstacle
		}
		d.TypeWarning = fmt.Sprintf("training on %s without %s, because GPU models round differently; %s",
			r.describeGPUs(d.Workers), r.describeGPUs(pick(plan.OtherTypes)), remedy)
	}
	if s.Resume == "" { // a resumed run keeps its batch size
		d.Warning = s.SmallShardWarning(n)
	}
	return d
}

// findMixingObstacle names what prevents a job from using GPUs of different types, with the remedy, or returns "".
func findMixingObstacle(s job.Spec) string {
	switch {
	case s.Optimizer == job.Muon:
		return "Muon, whose matrix products would make the replicas differ; choose another --optimizer"
	case s.LinearProbe:
		return "a linear probe, which every replica fits on its own GPU; add --linear-probe=false"
	}
	return ""
}

// findGPU returns the GPU with an index that checkGPUExists has accepted.
func (m Machine) findGPU(index string) GPU {
	n, _ := strconv.Atoi(index)
	return m.GPUs[n]
}

// describeGPUs returns a list such as "GPU 0 (H200) and GPU 1 (T4)".
func (m Machine) describeGPUs(indices []string) string {
	var all []string
	for _, index := range indices {
		all = append(all, fmt.Sprintf("GPU %s (%s)", index, m.findGPU(index).Name))
	}
	return english.WordSeries(all, "and")
}
