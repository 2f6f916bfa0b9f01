package devicecheck

import (
	"context"
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"

	"mp/model"
	"mp/ops"
	"mp/test/testenv"
)

// Runs the suite with the CPU as the device, which compares float32 with float64. Every group must
// produce rows.
func TestSuitePassesOnCPU(t *testing.T) {
	open := func() *ops.Device {
		d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(d.Close)
		return d
	}
	c := &suite{Config: Config{Device: open(), Host: open()}}
	groups := []func(context.Context) error{c.checkOperations, c.checkUpdates, c.checkFixedPointSum, c.checkStepMetrics, c.checkRandom, c.checkGather}
	if !testenv.Race {
		groups = append(groups, c.checkExplanations)
	}
	for _, group := range groups {
		before := len(c.rows)
		if err := group(context.Background()); err != nil {
			t.Fatal(err)
		}
		if len(c.rows) == before {
			t.Error("a group produced no rows")
		}
	}
	for _, r := range c.rows {
		if !r.Passed() {
			t.Errorf("%s: %s has error %g, want at most %g: %s", r.Group, r.Name, r.Difference, r.Tolerance, r.Error)
		}
	}
}

// The simulator's test of the suite covers only one model.
func TestEveryModelGetsSeededWeights(t *testing.T) {
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	for _, arch := range model.Names() {
		if err := withModel(t.Context(), d, arch, model.Options{}, func(*ops.Scope, *model.Model) error { return nil }); err != nil {
			t.Error(err)
		}
	}
}

// A new method of ops.Scope that computes something needs a case in operationCases.
func TestEveryOperationHasACase(t *testing.T) {
	var cases []string
	for _, o := range operationCases() {
		cases = append(cases, strings.Fields(o.name)...)
	}
	// Methods that manage memory and scopes, or that the other groups and the gradient checks cover.
	// The last line is covered by training and Conv2d on a GPU.
	other := strings.Fields("Adopt Child Close Device Drop Err Fail FreeConstants FreeResident Resident Item Leaf Like NoGrad " +
		"KeyNoise FreshKeys WithDoubleBackward RetainedGrad Record Release Run Share FreeExcept To ToDevice Wrap Zeros " +
		"Grad GradInto GradIntoWithInput Pullback Jacobian Gather Update StartExponents StartQuantize WriteMetrics FixedSum ReadAsync " +
		"Records CopyPinned StartCopyBack AwaitCopyBack StartClock TF32 LibtorchConv2d " +
		"CopyToDevice Keys GatherOnDevice GatherResident Replay Capture ViewAs WithFusedGPULayers Fork Try " +
		"CaptureWith WithTunedGPULayers UsesTunedGPULayers SetWeightCache WeightCache")
	// These run only on a CPU.
	other = append(other, "CanUsePackedLayers", "PackLayer", "ApplyPacked", "SpatialMean", "ChannelGate", "PackedPool", "PackedBatchNorm", "InterleaveChannels",
		"ApplyPipeline", "ConcatenatePacked")
	all := reflect.TypeFor[*ops.Scope]()
	for i := range all.NumMethod() {
		name := all.Method(i).Name
		found := false
		for _, known := range append(cases, other...) {
			found = found || known == name
		}
		if !found {
			t.Errorf("ops.Scope.%s has no case", name)
		}
	}
}

func TestRunCheckDetectsWrongResults(t *testing.T) {
	c := &suite{}
	for _, f := range []func() (float64, error){
		func() (float64, error) { return .5, nil },
		func() (float64, error) { return relativeError([]float64{1, 2}, []float64{1, 2, 3}), nil },
		func() (float64, error) { return relativeError([]float64{1, math.NaN()}, []float64{1, 2}), nil },
		func() (float64, error) { return 0, errors.New("no memory") },
	} {
		if err := c.runCheck(context.Background(), "group", "thing", .1, f); err != nil {
			t.Fatal(err)
		}
	}
	for i, r := range c.rows {
		if r.Passed() {
			t.Errorf("row %d passed, want a failure: %+v", i, r)
		}
	}
	broken := func() (float64, error) { return 0, ops.ErrDevice }
	if err := c.runCheck(context.Background(), "group", "thing", 1, broken); !errors.Is(err, ops.ErrDevice) {
		t.Errorf("got %v for a broken device, want ErrDevice", err)
	}
	if d := relativeError([]float64{1, 2.5}, []float64{1, 2}); d < .22 || d > .23 {
		t.Errorf("relative error is %g, want 0.5/sqrt(5)", d)
	}
}
