// Package sharding has the arithmetic of dividing an epoch into batches, and a batch into shards: how many shards suit a
// number of workers, how busy they keep those, and the record of a job's changes to that number.
// Jobs, coordinators and workers share it.
package sharding

const (
	// Max is the largest number of shards.
	Max = 1<<16 - 1
	// CPUDefault is the number of shards for up to that many CPU workers, so that all these cluster sizes give the same weights.
	CPUDefault = 4
	// MinGPUImages is the size below which a shard leaves much of a GPU idle, and gives batch norm noisy statistics.
	MinGPUImages = 32
)

// ForGPUs returns the number of shards of a new job: one per GPU, and at most one per image.
func ForGPUs(gpus, batch int) int { return max(1, min(gpus, batch, Max)) }

// ForCPUs is ForGPUs for CPU workers, which get at least CPUDefault shards.
func ForCPUs(workers, batch int) int { return ForGPUs(max(workers, CPUDefault), batch) }

// Split is a batch in shards whose sizes differ by at most one image.
type Split struct{ Batch, Shards int }

// Sizes returns the number of images in the smallest and the largest shard.
func (s Split) Sizes() (smallest, largest int) {
	return s.Batch / s.Shards, divideUp(s.Batch, s.Shards)
}

// Utilization returns the mean fraction of a step's computation for which equally fast workers are busy: the mean
// number of images per worker over the largest. It assumes consecutive shards on each worker.
func (s Split) Utilization(workers int) float64 {
	most := divideUp(divideUp(s.Shards, workers)*s.Batch, s.Shards)
	return float64(s.Batch) / float64(workers*most)
}

// Reshard returns the number of shards for a job that started with s and now has the given workers. It is the multiple
// of workers nearest to s.Shards, except that shards grow by at most a third, since they must fit the same memory. They
// do not shrink below two images, which mixup and batch norm need, and their number does not exceed Max.
func (s Split) Reshard(workers int) int {
	nearest := min(s.Shards+workers/2, Max) / workers
	fitting := divideUp(3*s.Shards, 4*workers)
	return min(max(nearest, fitting)*workers, max(s.Shards, s.Batch/2), Max)
}

func divideUp(a, b int) int { return (a + b - 1) / b }
