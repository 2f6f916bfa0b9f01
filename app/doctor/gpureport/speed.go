package gpureport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"mp/app/bench"
	"mp/run/job"
)

// minSpeedRatio is the least that mp's speed may be of eager PyTorch's. Both run the same libraries, so less than this is a fault.
const minSpeedRatio = 0.5

// checkSpeed compares a training step in the GPU's default precision with eager PyTorch and torch.compile.
func (s *session) checkSpeed(ctx context.Context) (string, error) {
	torch, err := s.findPyTorch(ctx)
	if err != nil {
		return "", err
	}
	if !s.isCPU() && !torch.HasCUDA {
		return "", skipReason(fmt.Sprintf("PyTorch %s cannot use this GPU; select one that can with --python", torch.Version))
	}
	interpreter, err := s.FindPython()
	if err != nil {
		return "", err
	}

	var defaults job.Spec
	s.Processor.ApplyDefaults(&defaults, job.Spec{})
	mode := cmp.Or(defaults.Precision, bench.ModeChannelsLast)
	common := []string{"bench", "step", "--device", s.Devices[0], "--mode", mode, "--repetitions", "1", "--python", interpreter}
	rows, err := s.measureSpeed(ctx, slices.Concat(common, s.workload().benchmark))
	if err != nil {
		return "", err
	}

	eager := rows[0]
	if eager.Ratio == 0 {
		return "", errors.New(eager.Baseline)
	}
	finding := fmt.Sprintf("%s: %.0f %s", eager.Name, eager.Value, eager.Unit)
	for _, row := range rows {
		if row.Ratio == 0 { // as for torch.compile without a C compiler
			finding += "; " + row.Baseline
			continue
		}
		finding += fmt.Sprintf(", %.2f times as fast as %s", row.Ratio, strings.Fields(row.Baseline)[0])
	}
	if s.Quick {
		finding += "; --quick omits torch.compile"
	}
	if eager.Ratio < minSpeedRatio {
		return "", errors.New("mp is much slower than eager PyTorch; " + finding)
	}
	return finding, nil
}

// measureSpeed returns the row for eager PyTorch and, unless the report is quick, that for torch.compile.
func (s *session) measureSpeed(ctx context.Context, args []string) ([]bench.Row, error) {
	peers := 1
	if !s.Quick {
		peers++
		args = append(args, "--compile")
	}
	var result struct{ Rows []bench.Row }
	if err := s.runMP(ctx, &result, args...); err != nil {
		return nil, err
	}
	return result.Rows[:peers], nil
}
