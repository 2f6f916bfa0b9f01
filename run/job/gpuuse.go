package job

import (
	"fmt"
	"strings"

	"mp/internal/quantity"
	"mp/internal/sharding"
)

// goodUtilization is the utilization from which no improvement is suggested.
const goodUtilization = 0.95

// GPUUse states how busy a job's shards keep its GPUs. It is computed from their sizes, and ignores loading and communication.
type GPUUse struct {
	GPUs        int      `json:"gpus"`
	Shards      int      `json:"shards"`
	BatchSize   int      `json:"batch_size"`
	Utilization float64  `json:"utilization"`      // see sharding.Split.Utilization
	Advice      []string `json:"advice,omitempty"` // what would improve it
}

// EstimateGPUUse returns the use of the given number of GPUs after the given number of steps.
func (s Spec) EstimateGPUUse(gpus, step int) *GPUUse {
	split := s.split(s.ShardsAt(step))
	u := &GPUUse{GPUs: gpus, Shards: split.Shards, BatchSize: s.BatchSize, Utilization: split.Utilization(gpus)}
	better := s.split(s.split(s.Shards).Reshard(gpus))
	if u.Utilization < goodUtilization && better.Utilization(gpus) > u.Utilization {
		split = better
		busy := formatPercent(better.Utilization(gpus))
		text := fmt.Sprintf("--shards %d would keep them %s busy; --reshard-after 2m adapts the shards whenever GPUs leave or join", better.Shards, busy)
		if s.MayReshard() {
			text = fmt.Sprintf("after %s with these GPUs, the job changes to %d shards, which keep them %s busy", s.ReshardAfter, better.Shards, busy)
		}
		u.Advice = append(u.Advice, text)
	}
	switch smallest, _ := split.Sizes(); {
	case smallest >= sharding.MinGPUImages:
	case split.Shards > gpus:
		u.Advice = append(u.Advice, fmt.Sprintf("shards of %s may not fill a GPU; try --shards %d, if memory allows", describeShardSize(split), gpus))
	default:
		u.Advice = append(u.Advice, fmt.Sprintf("shards of %s may not fill a GPU; try %s", describeShardSize(split), s.SuggestBatch(gpus)))
	}
	return u
}

func (u *GPUUse) String() string { return strings.Join(u.Lines(), "\n  ") }

// Lines returns the utilization as text, followed by the advice.
func (u *GPUUse) Lines() []string {
	text := fmt.Sprintf("%s, %s busy with %s of %s", quantity.Count(u.GPUs, "GPU"), formatPercent(u.Utilization),
		quantity.Count(u.Shards, "shard"), describeShardSize(sharding.Split{Batch: u.BatchSize, Shards: u.Shards}))
	return append([]string{text}, u.Advice...)
}

func formatPercent(fraction float64) string { return fmt.Sprintf("%.0f %%", 100*fraction) }

// SmallShardWarning returns a warning if the job's shards are too small for several GPUs, or "".
func (s Spec) SmallShardWarning(gpus int) string {
	if gpus < 2 || s.BatchSize/s.Shards >= sharding.MinGPUImages {
		return ""
	}
	return fmt.Sprintf("each of the %d shards has only %s, so %d GPUs may be slower than one; try %s",
		s.Shards, describeShardSize(s.split(s.Shards)), gpus, s.SuggestBatch(s.Shards))
}
