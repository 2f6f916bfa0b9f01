package pretendgpu

import (
	"regexp"
	"testing"
	"time"

	"mp/ops"
)

func TestGPUsMayDiffer(t *testing.T) {
	t.Parallel()
	_, stdout, _ := runChild(t, "mp", []string{"PRETEND_GPUS=3", "PRETEND_MODEL=H200,T4", "PRETEND_MEMORY=141,16", "PRETEND_CAPABILITY=90,75"}, "doctor")
	for _, want := range []string{`GPU 0.*H200.*1[45]1`, `GPU 1.*T4.*1[67]`, `GPU 2.*T4.*7\.5`} {
		if !regexp.MustCompile(want).MatchString(stdout) {
			t.Errorf("mp doctor does not print %q:\n%s", want, stdout)
		}
	}
}

func TestClockSeparatesLaunchesFromKernels(t *testing.T) {
	if !onSimulator(t, "PRETEND_GPUS=2", "CUDA_VISIBLE_DEVICES=1", "PRETEND_SPEED=1,0.5", "PRETEND_LAUNCH_TIME=10", "PRETEND_KERNEL_TIME=1") {
		return
	}
	gpu, _ := openDevices(t)
	runOn(t, gpu, func(s *ops.Scope) {
		x := s.Zeros(ops.Float32, 4)
		work := func(c *ops.Scope) { c.Abs(c.Sqrt(c.Abs(x))) }
		graph, err := s.Capture(work)
		s.Fail(err)
		defer graph.Free()
		check := func(name string, want time.Duration, f func(*ops.Scope)) {
			clock := s.StartClock()
			f(s)
			clock.Stop(s)
			if got, err := clock.Read(); got != want {
				t.Errorf("%s takes %s (%v), want %s", name, got, err, want)
			}
		}
		check("eager execution", (3*10+2)*time.Second, work)
		check("a replay", (10+3*2)*time.Second, func(c *ops.Scope) { c.Replay(graph) })
	})
}

// runOn runs f on a device, and fails the test if the scope fails.
func runOn(t *testing.T, d *ops.Device, f func(s *ops.Scope)) {
	t.Helper()
	if err := d.Do(t.Context(), func(s *ops.Scope) error { f(s); return nil }); err != nil {
		t.Fatal(err)
	}
}
