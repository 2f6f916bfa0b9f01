package bench

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"unsafe"

	"mp/allreduce"
)

// recordedStep describes a folder that scripts/bench/gradients.py has written. A shard's file has one lane: every eighth
// block of its gradient and running statistics.
type recordedStep struct {
	Shards     int                 `json:"shards"`
	Parameters []recordedParameter `json:"parameters"`

	laneLength int // elements in a shard's file
}

type recordedParameter struct {
	Shape []int   `json:"shape"`
	Ready float64 `json:"ready"` // the fraction of the backward pass after which its gradient is final
}

func (p recordedParameter) countElements() int {
	n := 1
	for _, size := range p.Shape {
		n *= size
	}
	return n
}

func shardFile(dir string, shard int) string { return filepath.Join(dir, fmt.Sprint("shard-", shard)) }

// readRecordedStep reads the description, and checks the shards' files against it.
func readRecordedStep(dir string) (r recordedStep, err error) {
	text, err := os.ReadFile(filepath.Join(dir, "model.json"))
	if err != nil {
		return r, err
	}
	if err := json.Unmarshal(text, &r); err != nil {
		return r, fmt.Errorf("parse model.json: %w", err)
	}
	if !isMachineMultiple(r.Shards) {
		return r, fmt.Errorf("it has %d shards: want a multiple of %d from %d to %d", r.Shards, GPUsPerMachine, 2*GPUsPerMachine, maxLinkGPUs)
	}
	if r.countLaneGradients() <= 0 {
		return r, errors.New("model.json lists too few parameters")
	}

	for shard := range r.Shards {
		info, err := os.Stat(shardFile(dir, shard))
		if err != nil {
			return r, err
		}
		if shard == 0 {
			r.laneLength = int(info.Size()) / 4 / allreduce.Block * allreduce.Block
		}
		if info.Size() != 4*int64(r.laneLength) || r.laneLength < r.countLaneGradients() {
			return r, fmt.Errorf("%s has the wrong size, %d bytes", info.Name(), info.Size())
		}
	}
	return r, nil
}

// countLaneGradients returns how many elements of a lane are gradients, in whole blocks.
func (r recordedStep) countLaneGradients() int {
	elements := 0
	for _, p := range r.Parameters {
		elements += p.countElements()
	}
	return elements / GPUsPerMachine / allreduce.Block * allreduce.Block
}

// replayBucket is a lane's part of a bucket. replay.py reads the same JSON.
type replayBucket struct {
	Lo     int     `json:"lo"`
	Hi     int     `json:"hi"`
	Ready  float64 `json:"ready"`  // see recordedParameter
	Shapes [][]int `json:"shapes"` // of the parameters that start in the bucket
}

// splitBuckets returns the buckets of the hierarchical sum.
func (r recordedStep) splitBuckets() []replayBucket {
	h := allreduce.NewHierarchy([][]int{{0}}, 0, r.laneLength)
	size := h.BucketBlocks * allreduce.Block
	buckets := make([]replayBucket, h.Buckets)
	for i := range buckets {
		buckets[i] = replayBucket{Lo: i * size, Hi: min((i+1)*size, r.laneLength), Shapes: [][]int{}}
	}

	locate := func(element int) int { return min(element/GPUsPerMachine/size, len(buckets)-1) }
	start := 0
	for _, p := range r.Parameters {
		first := locate(start)
		buckets[first].Shapes = append(buckets[first].Shapes, p.Shape)
		start += p.countElements()
		for i := first; i <= locate(start-1); i++ {
			buckets[i].Ready = max(buckets[i].Ready, p.Ready)
		}
	}
	return buckets
}

// readShard returns a shard's lane.
func readShard(dir string, shard int) ([]float32, error) {
	b, err := os.ReadFile(shardFile(dir, shard))
	return unsafe.Slice((*float32)(unsafe.Pointer(unsafe.SliceData(b))), len(b)/4), err
}
