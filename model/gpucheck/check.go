// Package gpucheck compares a network on a GPU with the CPU before a job uses it, to find wrong kernels.
//
// It runs the network on the GPU and keeps each distinct operation with its inputs. It then repeats each one, forward and
// backward, on both devices. Rounding errors therefore do not accumulate, and a finding names the operation. The CPU
// computes two images, and the GPU copies of them that fill the job's batches; see tiling.go. The package
// must not import jobs, datasets or workers. DESIGN.md explains the tolerances.
//
// Start reading at Checker.Check, then capture.go and compare.go.
package gpucheck

import (
	"context"
	"errors"
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/model"
	"mp/ops"
)

// ErrWrongResults is wrapped by the error of Check after a gross difference.
var ErrWrongResults = errors.New("GPU check failed")

// remedy ends the error after a gross difference. Training and attacks both have these flags.
const remedy = "use another GPU or --device cpu, try another --precision or --gpu-layers, or accept the risk with --skip-gpu-check; " +
	"please report this with the output of `mp doctor`"

// Network is a model as a job uses it.
type Network struct {
	Role  string // in messages: network, teacher or surrogate
	Model *model.Model
	// Forward returns the logits of normalized images. It calls Model.Forward, with the job's kernels.
	Forward func(s *ops.Scope, x torch.Tensor, mode model.Mode) torch.Tensor
	// Variant distinguishes networks whose operations differ although the other fields and their models' options do not.
	Variant string

	Channels, Size int // of the images
	ChannelsLast   bool
	TF32           bool

	Passes []Pass // those with gradients first, since they cover the same operations without
}

// Pass is one way in which a job runs a network.
type Pass struct {
	DType                          ops.DType // of the images
	Train, DoubleBackward          bool      // as in model.Mode
	WeightGradients, ImageGradient bool
	BatchSizes                     []int // of the job; the GPU computes each. Nil stands for one image.

	Folding ops.Folding // if it is enabled, the pass checks only the folded kernels
}

// Checker checks networks and remembers the results.
type Checker struct {
	Version    string // of mp
	OnProgress func() // called for each operation; may be nil
}

// Report is the result of Compare.
type Report struct {
	Operations int       // distinct ones that were compared
	Reviewed   int       // of these, the number that exceeded the tolerance before their conditioning was measured
	Findings   []Finding // at most one of each operation's name that is not gross, and then at most one that is
	Skipped    []string  // why operations could not be compared
}

// Check compares a network on the scope's GPU with the CPU, unless an earlier result is stored. It returns a warning for
// each slight difference, and for a check that could not be completed. It does nothing on a CPU.
//
// It leaves the model, the device's random numbers and the scope's settings unchanged.
func (c Checker) Check(ctx context.Context, s *ops.Scope, n Network) (warnings []string, err error) {
	if s.Device().IsCPU() || !s.ReturnsValues() {
		return nil, s.Err()
	}
	gpu, err := identifyGPU(s)
	if err != nil {
		return nil, err
	}
	stored := c.locateResult(gpu, n)
	if warnings, ok := stored.read(); ok {
		return warnings, nil
	}

	report, err := c.Compare(ctx, s, n)
	if err != nil {
		return nil, fmt.Errorf("GPU check: %w", err)
	}
	for _, f := range report.Findings {
		if f.IsGross {
			return nil, fmt.Errorf("%w: the %s computes the %s wrongly: %s; %s", ErrWrongResults, gpu.name, n.Role, f, remedy)
		}
		warnings = append(warnings, fmt.Sprintf("GPU check: the %s's %s is imprecise on the %s: %s", n.Role, f.Operation, gpu.name, f))
	}
	if len(report.Skipped) > 0 {
		return append(warnings, fmt.Sprintf("GPU check: the %s was not checked completely: %s", n.Role, report.Skipped[0])), nil
	}
	stored.write(warnings)
	return warnings, nil
}

// Compare is the comparison of Check. It stops at the first gross difference. An error means that the device has
// failed or that ctx is done.
func (c Checker) Compare(ctx context.Context, s *ops.Scope, n Network) (report Report, err error) {
	defer s.FreeCachedMemory() // the job's tensors have other sizes
	defer s.TF32(s.TF32(n.TF32))
	// skip returns the errors that must end the job. The check's own problems, such as a lack of memory, must not.
	skip := func(err error) error {
		if errors.Is(err, ops.ErrDevice) {
			return err
		}
		if err != nil {
			report.Skipped = append(report.Skipped, err.Error())
		}
		return ctx.Err()
	}

	captured := newCapture(c.reportProgress)
	defer captured.free()
	for _, p := range n.Passes {
		if p.Folding.IsEnabled {
			err := s.Try(func(gpu *ops.Scope) { n.verifyFolding(gpu, p) })
			if err != nil && !errors.Is(err, ops.ErrOutOfMemory) && !errors.Is(err, ops.ErrDevice) {
				return report, fmt.Errorf("%w: the GPU computes the %s wrongly: %w; %s", ErrWrongResults, n.Role, err, remedy)
			}
			if err := skip(err); err != nil {
				return report, err
			}
			continue
		}
		for _, part := range p.splitByImages() {
			if err := skip(s.Try(func(gpu *ops.Scope) { captured.addPass(gpu, n, part) })); err != nil {
				return report, err
			}
		}
	}

	for _, op := range captured.operations {
		c.reportProgress()
		isImprecise := slices.ContainsFunc(report.Findings, func(f Finding) bool { return f.Operation == op.displayName() })
		outcome, compareErr := compareOperation(s, op, comparisonOptions{tf32: n.TF32, onlyGross: isImprecise, onProgress: c.reportProgress})
		if err := skip(compareErr); err != nil {
			return report, err
		}
		if compareErr != nil {
			continue
		}
		report.Operations++
		if outcome.wasReviewed {
			report.Reviewed++
		}
		if f := outcome.finding; f != nil {
			report.Findings = append(report.Findings, *f)
			if f.IsGross {
				break
			}
		}
	}
	return report, nil
}

// verifyFolding runs an attack's pass at each of its batch sizes, with every folded kernel compared with the CPU.
func (n Network) verifyFolding(gpu *ops.Scope, p Pass) {
	if !gpu.Device().HasFoldedKernels() {
		return
	}
	cache := n.Model.NewWeightCache(gpu.Device())
	defer cache.Free()
	gpu.SetWeightCache(cache)
	p.Folding.Verifies = true
	for _, size := range p.BatchSizes {
		keys := gpu.Keys(make([]uint64, size))
		gpu.KeyNoise(keys)
		images := gpu.Leaf(gpu.To(n.drawImages(gpu, size), p.DType))
		logits := n.Forward(gpu, images, model.Mode{Keys: keys, Folding: p.Folding})
		gpu.Grad(gpu.Sum(gpu.Narrow(logits, 1, 0, 1)), images)
	}
}

func (c Checker) reportProgress() {
	if c.OnProgress != nil {
		c.OnProgress()
	}
}
