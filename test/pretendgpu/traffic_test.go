package pretendgpu

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"
	"text/tabwriter"

	"mp/model"
	"mp/ops"
	"mp/run/job"
	"mp/test/testenv"
)

// trafficCase is a row of the table of activation traffic in scripts/bench/RESULTS.md.
type trafficCase struct {
	arch            string
	exported        bool
	attack          bool    // evaluation mode and the images' gradient; else training and the weights' gradients
	library, target float64 // GB
}

// The fused layers meet their targets for the activation traffic of 256 images of 128 pixels in bf16.
// libtorch's layers must match the figures computed from the layers' shapes, which checks the counting.
func TestActivationTraffic(t *testing.T) {
	testenv.Long(t)
	if !onSimulator(t, "PRETEND_LOG_BYTES=1", "PRETEND_LOG="+filepath.Join(t.TempDir(), "log")) {
		return
	}
	gpu, host := openDevices(t)
	table := tabwriter.NewWriter(t.Output(), 0, 0, 2, ' ', tabwriter.AlignRight)
	defer table.Flush()
	fmt.Fprintln(table, "network\texported\tattack\tlibrary, GB\tfused, GB\ttarget\t")
	for _, c := range []trafficCase{
		{job.ModelSceneNet, false, false, 5.6, 4.2},
		{job.ModelResNet18, false, false, 8.9, 6.4},
		{job.ModelSceneNet, false, true, 4.0, 2.8},
		{job.ModelResNet18, false, true, 6.6, 4.4},
		{job.ModelResNet18, true, true, 6.6, 4.4},
	} {
		o := model.Options{Classes: 100, ChannelsLast: true, SkipInit: true}
		if c.exported {
			o.Graph = traceGraph(t, host, c.arch, o.Classes)
		}
		library := c.countGB(t, gpu, o)
		o.Kernels.TunedGPULayers = true
		fused := c.countGB(t, gpu, o)
		fmt.Fprintf(table, "%s\t%t\t%t\t%.2f\t%.2f\t%.1f\t\n", c.arch, c.exported, c.attack, library, fused, c.target)
		if math.Abs(library-c.library) > .1 || fused > c.target || fused < c.target-.3 {
			t.Errorf("%+v: libtorch's layers move %.2f GB and the fused ones %.2f", c, library, fused)
		}
	}
}

// countGB scales from small inputs. The difference between two batch sizes leaves out the weights.
func (c trafficCase) countGB(t *testing.T, gpu *ops.Device, o model.Options) (gb float64) {
	t.Helper()
	const size, scale = 64, 256 * (128 / 64) * (128 / 64)
	err := gpu.Do(t.Context(), func(s *ops.Scope) error {
		m, err := model.New(s, c.arch, o)
		if err != nil {
			return err
		}
		defer m.Free()
		countPass := func(n int64) int64 {
			x, labels, grads := s.ChannelsLast(s.Zeros(ops.BFloat16, n, 3, size, size)), s.Zeros(ops.Int64, n), s.Zeros(ops.Float32, m.Params.Len())
			if c.attack {
				x = s.Leaf(x)
			}
			before := loggedBytes(t)
			loss := s.CrossEntropy(m.Forward(s, x, model.Mode{Train: !c.attack}), labels, 0, ops.ReduceMean)
			if c.attack {
				s.Grad(loss, x)
			} else {
				s.GradInto(loss, m.Params, grads, nil)
			}
			return loggedBytes(t) - before
		}
		gb = float64((countPass(2)-countPass(1))*scale) / 1e9
		return s.Err()
	})
	if err != nil {
		t.Fatal(err)
	}
	return gb
}

// loggedBytes returns this process's memory traffic so far.
func loggedBytes(t *testing.T) (total int64) {
	events, err := ReadLog(os.Getenv("PRETEND_LOG"))
	if err != nil {
		t.Error(err)
	}
	for _, e := range events {
		if e.Kind != "bytes" {
			continue
		}
		var bytes int64
		if _, err := fmt.Sscan(e.Detail, &bytes); err != nil {
			t.Errorf("bytes %q: %v", e.Detail, err)
		}
		total += bytes
	}
	return total
}
