package launch

import (
	"cmp"
	"encoding/json"
	"fmt"

	"mp/internal/sharding"
	"mp/model/network"
	"mp/run/checkpoint"
	"mp/run/job"
)

// MaxJobBytes is the size of the largest job, as JSON, that coordinators accept.
const MaxJobBytes = 64 << 10

// validate checks the scheduling options, alone and against the job.
func (c Cluster) validate(s job.Spec) error {
	const limit = 1 << 20
	switch {
	case c.MinWorkers < 0 || c.MinWorkers > limit:
		return fmt.Errorf("%w: --min-workers %d: must not be negative or above %d", job.ErrConfig, c.MinWorkers, limit)
	case c.MaxWorkers < 0 || c.MaxWorkers > limit:
		return fmt.Errorf("%w: --max-workers %d: must not be negative or above %d", job.ErrConfig, c.MaxWorkers, limit)
	case c.MaxWorkers > 0 && c.MaxWorkers < c.MinWorkers:
		return fmt.Errorf("%w: --max-workers %d is below --min-workers %d", job.ErrConfig, c.MaxWorkers, c.MinWorkers)
	case c.MixedDevices && findMixingObstacle(s) != "":
		return fmt.Errorf("%w: --mixed-devices cannot be used with %s", job.ErrConfig, findMixingObstacle(s))
	case c.MixedDevices && s.Device == job.DeviceCPU:
		return fmt.Errorf("%w: --mixed-devices is for GPUs; CPUs of different types work together without it", job.ErrConfig)
	}
	return nil
}

// withClusterDefaults sets the open options of a cluster job, such as the precision, shards and
// threads, as for the machine m. These values only make the job valid: a coordinator
// chooses for its own workers. It also makes the job validate on a plain pack, which chooseStorage
// revises if the images are on this machine.
func withClusterDefaults(s, explicit job.Spec, m Machine) job.Spec {
	device := m.CPU
	if s.Device != job.DeviceCPU && m.NoGPU == nil && len(m.GPUs) > 0 {
		device = m.GPUs[0].Processor
	}
	device.ApplyDefaults(&s, explicit)

	s.ValFrom = job.ValFromPack
	if explicit.Shards == 0 {
		s.Shards = sharding.ForCPUs(1, s.BatchSize)
	}
	s.Threads = cmp.Or(s.Threads, m.defaultThreads(s.Shards))
	return s
}

// OmitLargeGraph removes an exported model's computation graph from a job that exceeds MaxJobBytes
// with it. Workers then read the graph from the initial checkpoint, which must have it.
func OmitLargeGraph(s *job.Spec) error {
	text, err := json.Marshal(s)
	if err != nil || len(text) <= MaxJobBytes || s.Graph == "" {
		return err
	}

	state, err := checkpoint.Open(cmp.Or(s.Resume, s.Init))
	if err != nil {
		return err
	}
	defer state.Close()
	graph, err := network.GraphOf(state.State)
	if err != nil {
		return err
	}
	if graph == nil {
		return fmt.Errorf("%w: the graph of %s (%d KiB) is too large to embed in a job, and the initial checkpoint has only weights: "+
			"export the model with these weights, and pass that file as --model", job.ErrConfig, s.Model, len(s.Graph)>>10)
	}

	s.Graph = ""
	return nil
}
