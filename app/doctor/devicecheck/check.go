// Package devicecheck compares a device's results with a float64 CPU reference: every operation and
// its gradients in every layout and precision (conformance.go), every model, attack and attribution
// method, the optimizer updates and image preprocessing.
//
// It is the suite of `mp doctor --compute`; CheckKernels runs a part of it at every start.
// It must never read datasets or checkpoints, or import
// workers: its inputs are derived from names and seeds, so that it runs anywhere within minutes.
// Start reading at Run.
package devicecheck

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/splitmix"
	"mp/ops"
)

// ErrDiffers is wrapped by Run's error if any check fails.
var ErrDiffers = errors.New("the device's results differ from the reference")

// Config configures Run.
type Config struct {
	Device *ops.Device // the device under test
	Host   *ops.Device // the CPU that computes the reference
	// Networks lists the models to check. Empty means all.
	Networks []string
	Part     Part
	OnRow    func(Row) // called with each row as it completes; may be nil
	// Save receives the device's float32 results and their inputs, for an external comparison. It
	// may be nil.
	Save func(name string, shape []int64, values []float64)
}

// Part selects every Count-th operation, model, attack and other group, starting at Index, so that several processes can
// divide the suite. The zero value selects all.
type Part struct{ Index, Count int }

// Row is the result of one check.
type Row struct {
	Group      string  `json:"group"`
	Name       string  `json:"name"`
	Difference float64 `json:"off"`   // largest error, relative to the norm of the reference
	Tolerance  float64 `json:"limit"` // 0: bit-identical
	Seconds    float64 `json:"seconds"`
	Error      string  `json:"trouble,omitempty"` // why the check could not be computed
}

// Passed reports whether the check ran and is within its tolerance.
func (r Row) Passed() bool { return r.Error == "" && r.Difference <= r.Tolerance } // false for NaN

// suite is the state of one call to Run.
type suite struct {
	Config
	quick bool // smaller inputs, for the check at every start
	units int  // calls of takeUnit
	rows  []Row
	saved map[string]bool // names already passed to Save
}

// Run runs all checks and returns a row for each. The error is ctx's, ErrDiffers, or one that
// aborted the suite, such as a fatal device error.
func Run(ctx context.Context, config Config) ([]Row, error) {
	c := &suite{Config: config, saved: map[string]bool{}}
	groups := []func(context.Context) error{c.checkOperations, c.checkNetworks}
	for _, undivided := range []func(context.Context) error{
		c.checkUpdates, c.checkFixedPointSum, c.checkStepMetrics, c.checkRandom, c.checkFusedLayers, c.checkGraphs, c.checkGather,
	} {
		if c.takeUnit() {
			groups = append(groups, undivided)
		}
	}
	groups = append(groups, c.checkAttacks, c.checkExplanations)
	for _, group := range groups {
		if err := group(ctx); err != nil {
			return c.rows, err
		}
	}

	bad := 0
	for _, r := range c.rows {
		if !r.Passed() {
			bad++
		}
	}
	if bad > 0 {
		return c.rows, fmt.Errorf("%w: %d of %d checks", ErrDiffers, bad, len(c.rows))
	}
	return c.rows, nil
}

// takeUnit reports whether the next unit of the suite belongs to Config.Part.
func (c *suite) takeUnit() bool {
	index := c.units % max(c.Part.Count, 1)
	c.units++
	return index == c.Part.Index
}

// runCheck calls f, which returns the device's relative error, appends a row and passes it to
// OnRow. It returns only errors that must abort the suite; other errors of f go into the row.
func (c *suite) runCheck(ctx context.Context, group, name string, tolerance float64, f func() (float64, error)) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	start := time.Now()
	diff, err := f()
	return c.addRow(Row{Group: group, Name: name, Difference: diff, Tolerance: tolerance, Seconds: time.Since(start).Seconds()}, err)
}

// addRow appends the row of a check that has ended with err, and passes it to OnRow. It returns err if that must abort
// the suite.
func (c *suite) addRow(row Row, err error) error {
	if err != nil {
		row.Difference = -1
		row.Error = err.Error()
	} else if math.IsNaN(row.Difference) || math.IsInf(row.Difference, 0) { // JSON cannot encode non-finite numbers
		row.Difference = -1
		row.Error = "results contain NaN"
	}
	c.rows = append(c.rows, row)
	if c.OnRow != nil {
		c.OnRow(row)
	}
	isStartWithoutMemory := c.quick && errors.Is(err, ops.ErrOutOfMemory) // says nothing about a kernel
	if errors.Is(err, ops.ErrDevice) || isStartWithoutMemory {
		return err
	}
	return nil
}

// relativeError returns |got - want| / |want| in the L2 norm.
func relativeError(got, want []float64) float64 {
	if len(got) != len(want) {
		return math.Inf(1)
	}
	var squaredError, squaredNorm float64
	for i := range want {
		squaredError += (got[i] - want[i]) * (got[i] - want[i])
		squaredNorm += want[i] * want[i]
	}
	if squaredError == 0 {
		return 0
	}
	return math.Sqrt(squaredError / squaredNorm)
}

// maxRelativeError returns the largest relativeError over pairs of vectors, or NaN if any is NaN.
func maxRelativeError(got, want [][]float64) float64 {
	if len(got) != len(want) {
		return math.Inf(1)
	}
	worst := 0.0
	for i := range want {
		worst = max(worst, relativeError(got[i], want[i]))
	}
	return worst
}

// seededValues returns n pseudo-random numbers in [-1, 1), seeded by name. Each is exactly
// representable in float32.
func seededValues(name string, n int64) []float64 {
	z := uint64(0xcbf29ce484222325)
	for _, c := range []byte(name) {
		z = (z ^ uint64(c)) * 0x100000001b3
	}
	out := make([]float64, n)
	for i := range out {
		z += splitmix.Gamma
		out[i] = float64(float32(float64(splitmix.Mix(z)>>11)*0x1p-52 - 1))
	}
	return out
}

// seededTensor returns seededValues as a tensor on the scope's device.
func seededTensor(s *ops.Scope, name string, d ops.DType, shape ...int64) torch.Tensor {
	return s.To(ops.From(s, seededValues(name, ops.Numel(shape)), shape...), d)
}

// saveTensor passes a tensor to Save, once per name.
func (c *suite) saveTensor(s *ops.Scope, name string, t torch.Tensor) {
	if c.Save == nil || c.saved[name] {
		return
	}
	v := ops.Values[float64](s, t)
	if s.Err() == nil {
		c.saved[name] = true
		c.Save(name, t.Shape(), v)
	}
}

// dtypeName returns PyTorch's name for a floating-point dtype.
func dtypeName(d ops.DType) string { return ops.FormatOf(d).Name }
