package gpureport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"mp/app/bench"
	"mp/run/job"
)

// minSpeedRatio is the least that mp's speed may be of eager PyTorch's. Both run the same libraries, so less than this is a fault.
const minSpeedRatio = 0.5

// checkSpeed compares a training step in the GPU's default precision with eager PyTorch.
func (s *session) checkSpeed(ctx context.Context) (string, error) {
	return s.compareSpeed(ctx, "step")
}

// checkPGDSpeed compares a step of PGD training, which is mostly its attack, with eager PyTorch.
func (s *session) checkPGDSpeed(ctx context.Context) (string, error) {
	return s.compareSpeed(ctx, "attack", "--training", "--pytorch", "--strategy", job.AdversarialPGD)
}

// compareSpeed runs a command of mp bench, whose first row compares with eager PyTorch.
func (s *session) compareSpeed(ctx context.Context, command ...string) (string, error) {
	rows, err := s.measureSpeed(ctx, command)
	if err != nil {
		return "", err
	}
	if len(rows) == 0 {
		return "", fmt.Errorf("the %s benchmark printed no result", command[0])
	}

	eager := rows[0]
	if eager.Ratio == 0 {
		return "", errors.New(eager.Baseline)
	}
	finding := fmt.Sprintf("%s: %.0f %s, %.2f times as fast as eager PyTorch", eager.Name, eager.Value, eager.Unit, eager.Ratio)
	if eager.Ratio < minSpeedRatio {
		return "", errors.New("mp is much slower; " + finding)
	}
	return finding, nil
}

// measureSpeed runs a command of mp bench in the GPU's default precision. It returns a skipReason unless PyTorch can use the device.
func (s *session) measureSpeed(ctx context.Context, command []string) ([]bench.Row, error) {
	torch, err := s.findPyTorch(ctx)
	if err != nil {
		return nil, err
	}
	if !s.isCPU() && !torch.HasCUDA {
		return nil, skipReason(fmt.Sprintf("PyTorch %s cannot use this GPU; select one that can with --python", torch.Version))
	}
	interpreter, err := s.FindPython()
	if err != nil {
		return nil, err
	}

	var defaults job.Spec
	s.devices.Processor.ApplyDefaults(&defaults, job.Spec{})
	mode := cmp.Or(defaults.Precision, bench.ModeChannelsLast)
	options := []string{"--device", s.devices.Names[0], "--mode", mode, "--repetitions", "1", "--python", interpreter}
	var result struct{ Rows []bench.Row }
	err = s.runMP(ctx, &result, slices.Concat([]string{"bench"}, command, options, s.workload.benchmark)...)
	return result.Rows, err
}
