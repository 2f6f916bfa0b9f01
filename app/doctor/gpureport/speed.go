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
	rows, note, err := s.measureSpeed(ctx, slices.Concat(common, s.workload().benchmark))
	if err != nil {
		return "", err
	}

	eager := rows[0]
	finding := fmt.Sprintf("%s: %.0f %s", eager.Name, eager.Value, eager.Unit)
	for _, row := range rows {
		finding += fmt.Sprintf(", %.2f times as fast as %s", row.Ratio, strings.Fields(row.Baseline)[0])
	}
	finding += note
	if eager.Ratio < minSpeedRatio {
		return "", errors.New("mp is much slower than eager PyTorch; " + finding)
	}
	return finding, nil
}

// measureSpeed returns the row for eager PyTorch, followed by that for torch.compile. If only the latter fails, as it does
// without a C compiler, note has the cause.
func (s *session) measureSpeed(ctx context.Context, args []string) (rows []bench.Row, note string, err error) {
	var result struct{ Rows []bench.Row }
	note = "; --quick omits torch.compile"
	if !s.Quick {
		err := s.runMP(ctx, &result, append(slices.Clone(args), "--compile")...)
		if err == nil {
			return result.Rows[:2], "", nil
		}
		note = "; the comparison with torch.compile failed: " + err.Error()
	}
	err = s.runMP(ctx, &result, args...)
	return result.Rows, note, err
}
