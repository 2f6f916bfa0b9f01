package cmd

import (
	"fmt"
	"strings"
	"testing"

	"mp/allreduce"
	"mp/model"
	"mp/ops"
	"mp/run/job"
)

// This file computes the table of expected efficiency in docs/benchmarks.md, which states the sources of these constants.
const (
	gpusPerMachine = 8
	// NVIDIA's ResNet-50 on eight A100s: images per second, times three passes of 8.2 GFLOP.
	gpuFLOPS = 15977.0 / 8 * 3 * 8.2e9

	// Bytes per second, in each direction.
	memorySpeed, nvlinkSpeed, pcieSpeed = 2039e9, 300e9, 32e9
	tlsSpeed                            = 1.3e9 // of one connection; assumed

	hopSeconds = 50e-6 // assumed
	// Reads and writes of a whole gradient that every GPU repeats: five for fixed point, and up to seven for SGD and the EMA.
	gradientPasses = 12
)

// scalingNetwork connects machines.
type scalingNetwork struct {
	name  string
	speed float64 // bytes per second and machine
	nccl  bool    // --allreduce nccl
}

// sumSeconds returns the time of an all-reduce and its vote, if nothing overlaps.
func (n scalingNetwork) sumSeconds(elements, gpus int) float64 {
	var names []string
	for rank := range gpus {
		names = append(names, fmt.Sprint(rank/gpusPerMachine))
	}
	h, machines := allreduce.NewHierarchy(allreduce.RanksByMachine(names), 0, elements), float64(gpus/gpusPerMachine)
	partBytes := float64(h.Buckets * h.PartBlocks * (4*allreduce.Block + 1))
	seconds := 2*(gpusPerMachine-1)*partBytes/nvlinkSpeed + float64(len(allreduce.VotePartners(0, gpus)))*hopSeconds
	laneBytes, laneSpeed := 2*(machines-1)/machines*partBytes, n.speed/gpusPerMachine
	if machines == 1 || n.nccl {
		return seconds + laneBytes/laneSpeed
	}
	hops := float64(h.Buckets) * 3 * (machines - 1) // a maximum, a reduce-scatter and an all-gather
	return seconds + 2*partBytes/pcieSpeed + laneBytes/min(laneSpeed, tlsSpeed) + hops*hopSeconds
}

// countElements returns the number of a model's gradients and running statistics.
func countElements(t *testing.T, name string, classes int) (elements int) {
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	err = device.Do(t.Context(), func(s *ops.Scope) error {
		m, err := model.New(s, name, model.Options{Classes: classes})
		if err == nil {
			elements = int(m.Params.Len() + m.Buffers.Len())
			m.Free()
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return elements
}

func TestEfficiencyTableIsComputed(t *testing.T) {
	table := "| recipe | gradient | network of a machine | 8 GPUs | 16 GPUs | 64 GPUs |\n|---|---|---|---|---|---|\n"
	for _, r := range []struct {
		name            string
		classes, images int // images per epoch
	}{{"salman2020", 1000, 1_281_167}, {"wang2023", 10, 50_000}} {
		spec, err := job.Default(job.Spec{Recipe: r.name})
		if err != nil {
			t.Fatal(err)
		}
		var petaflop float64
		if _, err := fmt.Sscanf(strings.ReplaceAll(job.FindRecipe(r.name).Cost, ",", ""), "%f PFLOP", &petaflop); err != nil {
			t.Fatal(err)
		}
		elements := countElements(t, spec.Model, r.classes)
		compute := petaflop * 1e15 / float64(spec.Epochs*r.images) * float64(spec.BatchSize) / gpuFLOPS
		repeated := gradientPasses * 4 * float64(elements) / memorySpeed
		for _, n := range []scalingNetwork{{"25 Gb/s", 25e9 / 8, false}, {"100 Gb/s", 100e9 / 8, false}, {"8 x 200 Gb/s, `--allreduce nccl`", 200e9, true}} {
			table += fmt.Sprintf("| `%s` | %.0f MB | %s |", r.name, 4*float64(elements)/1e6, n.name)
			for _, gpus := range []int{8, 16, 64} {
				step := compute/float64(gpus) + repeated + n.sumSeconds(elements, gpus)
				table += fmt.Sprintf(" %.0f %% (%.0f ms) |", 100*(compute+repeated)/float64(gpus)/step, 1e3*step)
			}
			table += "\n"
		}
	}
	checkGeneratedBlock(t, "../docs/benchmarks.md", "efficiency", table)
}
