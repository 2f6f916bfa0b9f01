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
	resNetFLOPS     = 15977.0 / 8 * 3 * 8.2e9
	wideResNetFLOPS = 150e12 // assumed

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

// scalingStep is a step of a recipe on some GPUs.
type scalingStep struct {
	spec           job.Spec
	network        scalingNetwork
	gpus, elements int
	compute        float64 // seconds on each GPU
}

// wireSeconds returns the time for which each of a ring's members sends a 32-bit gradient at the given speed.
func (s scalingStep) wireSeconds(members int, speed float64) float64 {
	return 2 * float64(members-1) / float64(members) * 4 * float64(s.elements) / speed
}

// overlap returns the time of the computation and the sum. unscaled is the part of the sum that fewer bits do not shorten.
func (s scalingStep) overlap(wire, unscaled float64) float64 {
	cost := job.StepCost{Wire: 1, Shards: 1, NCCL: s.network.nccl}
	traffic := s.spec.EstimateStep(cost)
	cost.Compute = s.compute
	cost.Wire = wire + unscaled/traffic
	return s.spec.EstimateStep(cost)
}

// estimateDDP returns the seconds of a step with the least traffic between machines, and without latency.
func (s scalingStep) estimateDDP(bits int) float64 {
	s.spec.SumBits = bits
	s.network.nccl = true // It sends whole words.
	return s.overlap(s.wireSeconds(s.gpus/gpusPerMachine, s.network.speed)+s.wireSeconds(gpusPerMachine, nvlinkSpeed), 0)
}

// estimateMP returns the seconds of a step, including its vote.
func (s scalingStep) estimateMP(bits int, ahead bool) float64 {
	s.spec.SumBits = bits
	s.spec.Shards = s.gpus
	s.spec.AdvAhead = ahead
	vote := float64(len(allreduce.VotePartners(0, s.gpus))) * hopSeconds
	machines := s.gpus / gpusPerMachine
	if s.network.nccl {
		return s.estimateDDP(bits) + vote
	}
	var names []string
	for rank := range s.gpus {
		names = append(names, fmt.Sprint(rank/gpusPerMachine))
	}
	h := allreduce.NewHierarchy(allreduce.RanksByMachine(names), 0, s.elements)
	hops := float64(h.Buckets * 3 * (machines - 1)) // a maximum, a reduce-scatter and an all-gather
	copies := 2 * 4 * float64(s.elements) / gpusPerMachine / pcieSpeed
	wire := s.wireSeconds(machines, min(s.network.speed, gpusPerMachine*tlsSpeed))
	return s.overlap(wire, s.wireSeconds(gpusPerMachine, nvlinkSpeed)+copies+hops*hopSeconds) + vote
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
	table := "| recipe and gradient | network of a machine | DDP | DDP, fp16 hook | `mp` | ahead, 16 bits | ahead, 8 bits | ahead, 6 bits | and 4 times the batch |\n" +
		"|---|---|---|---|---|---|---|---|---|\n"
	for _, r := range []struct {
		name            string
		classes, images int // images per epoch
		flops           float64
	}{{"salman2020", 1000, 1_281_167, resNetFLOPS}, {"wang2023", 10, 50_000, wideResNetFLOPS}} {
		spec, err := job.Default(job.Spec{Recipe: r.name})
		if err != nil {
			t.Fatal(err)
		}
		var petaflop float64
		if _, err := fmt.Sscanf(strings.ReplaceAll(job.FindRecipe(r.name).Cost, ",", ""), "%f PFLOP", &petaflop); err != nil {
			t.Fatal(err)
		}
		elements := countElements(t, spec.Model, r.classes)
		compute := petaflop * 1e15 / float64(spec.Epochs*r.images) * float64(spec.BatchSize) / r.flops
		repeated := gradientPasses * 4 * float64(elements) / memorySpeed
		for _, n := range []scalingNetwork{{"25 Gb/s", 25e9 / 8, false}, {"100 Gb/s", 100e9 / 8, false}, {"8 x 200 Gb/s, NCCL", 200e9, true}} {
			var cells [7][]string
			for _, gpus := range []int{16, 64} {
				s := scalingStep{spec: spec, network: n, gpus: gpus, elements: elements, compute: compute / float64(gpus)}
				scaled := s
				scaled.compute *= 4
				for i, step := range []float64{s.estimateDDP(32), s.estimateDDP(16), s.estimateMP(32, false), s.estimateMP(16, true), s.estimateMP(8, true), s.estimateMP(6, true)} {
					cells[i] = append(cells[i], fmt.Sprintf("%.0f", 100*(compute+repeated)/float64(gpus)/(step+repeated)))
				}
				cells[6] = append(cells[6], fmt.Sprintf("%.0f", 100*(4*compute+repeated)/float64(gpus)/(scaled.estimateMP(6, true)+repeated)))
			}
			table += fmt.Sprintf("| `%s`, %.0f MB | %s |", r.name, 4*float64(elements)/1e6, n.name)
			for _, cell := range cells {
				table += " " + strings.Join(cell, " / ") + " |"
			}
			table += "\n"
		}
	}
	checkGeneratedBlock(t, "../docs/benchmarks.md", "efficiency", table)
}
