package pretendgpu

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/internal/fastpath"
	"mp/ops"
)

// pgdImages makes three full batches, after the attack has held out two images.
const pgdImages = 3*8 + 2

const pgdOptions = "--gpus 0 --threads 1 --optimizer sgd --image-size 16 --val-size 16 --precision bf16 --adversarial pgd --adv-steps 3 --adv-start 0 --adv-warmup 0 --adv-watch-images 2 "

// trainPGD trains dropoutNet with four shards, and returns the weights' hash, the standard error and the log.
func trainPGD(t *testing.T, data, options string, settings ...string) (hash, stderr string, events []Event) {
	t.Helper()
	log := filepath.Join(t.TempDir(), "log")
	r, stderr := trainWithStderr(t, data, append(settings, "PRETEND_LOG="+log), append(withDropoutNet(t), strings.Fields(pgdOptions+options)...)...)
	return r.SHA256, stderr, readEvents(t, log)
}

// A step has about 1,000 kernels. Of three steps, the second is captured and replayed once as a check.
func TestReplayTimeDecidesOnTheGraph(t *testing.T) {
	t.Parallel()
	data := generateImages(t, pgdImages)
	want, _, _ := trainPGD(t, data, "--cuda-graphs=false")
	for name, c := range map[string]struct {
		launchTime string
		replays    int
	}{"slow launches": {"4e-3", 2}, "slow kernels": {"1e-5", 1}} {
		t.Run(name, func(t *testing.T) {
			got, stderr, events := trainPGD(t, data, "", "PRETEND_KERNEL_TIME=2e-3", "PRETEND_LAUNCH_TIME="+c.launchTime)
			if got != want {
				t.Errorf("the weights are %s, without graphs %s", got, want)
			}
			if replays := count(t, events).Graphs; replays != c.replays {
				t.Errorf("%d replays, want %d", replays, c.replays)
			}
			if strings.Contains(stderr, "a replay takes") != (c.replays == 1) {
				t.Errorf("want a note exactly if the graph is dropped:\n%s", stderr)
			}
		})
	}
}

func TestWeightsAreCastOncePerStep(t *testing.T) {
	t.Parallel()
	data := generateImages(t, pgdImages)
	const shards, cast = 4, "1296 aten::copy_" // of conv.weight: 216 elements of 4 and of 2 bytes
	for name, c := range map[string]struct {
		options          string
		casts, constants int // Each training pass casts the gradient back, and has its own constants.
	}{
		"eager":           {"--cuda-graphs=false", 1 + shards, 1 + shards},
		"staged with AWP": {"--adv-awp 0.01 --adv-awp-start 0", 1 + 3*shards, 1 + 2*shards},
	} {
		t.Run(name, func(t *testing.T) {
			_, _, events := trainPGD(t, data, "--adv-batch-norm eval "+c.options, "PRETEND_LOG_BYTES=1", "PRETEND_KERNEL_TIME=1")
			var updates []int
			for i, e := range events {
				if e.Kind == "kernel" && strings.HasPrefix(e.Detail, updateKernelPrefix) {
					updates = append(updates, i)
				}
			}
			lastStep := events[updates[len(updates)-2]:updates[len(updates)-1]]
			if got := countEvents(lastStep, "bytes", cast); got != c.casts {
				t.Errorf("%d casts, want %d", got, c.casts)
			}
			if got := countEvents(lastStep, "kernel", "norm_constants"); got != c.constants {
				t.Errorf("the constants are computed %d times, want %d", got, c.constants)
			}
		})
	}
}

// The stage takes 130 s on the GPU's clock. It also sleeps on the test's clock, which the deadline reads.
func TestCaptureDeadlineFollowsTheEagerTime(t *testing.T) {
	if !onSimulator(t, "PRETEND_KERNEL_TIME=130") {
		return
	}
	synctest.Test(t, func(t *testing.T) {
		gpu, _ := openDevices(t)
		for _, duration := range []time.Duration{2 * 130 * time.Second, time.Hour} {
			stuck := make(chan string, 1)
			gpu.FastPaths().OnStuck = func(_ fastpath.Path, cause string) { stuck <- cause }
			runOn(t, gpu, func(s *ops.Scope) {
				w, x := &attack.Workspace{Capture: true}, s.Zeros(ops.Float32, 1)
				defer w.Free()
				w.Run(s, "slow", func(c *ops.Scope) {
					w.Set(c, "x", x)
					time.Sleep(duration)
				})
			})
			if got, want := len(stuck) > 0, duration == time.Hour; got != want {
				t.Errorf("a capture of %s counts as hung: %t, want %t", duration, got, want)
			}
		}
	})
}

func TestWorkerKeepsStagesByReplayTime(t *testing.T) {
	if !onLoggingSimulator(t, "PRETEND_LAUNCH_TIME=0.5", "PRETEND_KERNEL_TIME=0.1") {
		return
	}
	gpu, _ := openDevices(t)
	for kernels, want := range map[int]int{4: 3, 30: 3, 60: 1} {
		events := recordEvents(t, func() {
			runOn(t, gpu, func(s *ops.Scope) {
				w, x := &attack.Workspace{Capture: true, OnProgress: func() {}}, s.Zeros(ops.Float32, 1)
				defer w.Free()
				for range 3 {
					w.Run(s, "copies", func(c *ops.Scope) {
						for range kernels {
							w.Set(c, "x", x)
						}
					})
				}
			})
		})
		if got := count(t, events).Graphs; got != want {
			t.Errorf("a stage of %d kernels is replayed %d times, want %d", kernels, got, want)
		}
	}
}

// Half of the labels are wrong, other ones in each batch, and eps is too small to fool the other images.
func TestFooledImagesLeaveTheBatch(t *testing.T) {
	if !onSimulator(t) {
		return
	}
	gpu, _ := openDevices(t)
	const images, steps = 16, 20
	general, err := attack.New("pgd", attack.Options{Steps: steps, Eps: 1e-5, Start: attack.StartUniform, EarlyStop: true})
	if err != nil {
		t.Fatal(err)
	}
	passes := 0
	victim := &attack.Net{Forward: func(s *ops.Scope, x torch.Tensor) torch.Tensor {
		passes += int(x.Shape()[0])
		return s.GlobalAvgPool(s.Mul(x, x))
	}}
	runOn(t, gpu, func(s *ops.Scope) {
		eager, captured := &attack.Workspace{}, &attack.Workspace{Capture: true}
		defer eager.Free()
		defer captured.Free()
		for batch := range 2 {
			x := s.Abs(randomImages(s, uint64(batch), [4]int64{images, 3, 2, 2}, nil))
			b := attack.Batch{X: x, Labels: ops.Values[int64](s, s.Call("argmax", victim.Logits(s, x), 1))}
			for i := batch; i < len(b.Labels); i += 2 {
				b.Labels[i] = (b.Labels[i] + 1) % 3
			}
			perturb := func(a attack.Attack) []float32 {
				passes = 0
				result, err := a.Perturb(t.Context(), s, victim, b)
				s.Fail(err)
				return ops.Values[float32](s, result.X)
			}
			want := perturb(general)
			if !slices.Equal(perturb(attack.NewStaged(general, eager, images)), want) {
				t.Error("the staged attack gives other images")
			}
			if want := images + (steps-1)*images/2; passes != want {
				t.Errorf("%d passes of an image, want %d", passes, want)
			}
			if !slices.Equal(perturb(attack.NewStaged(general, captured, images)), want) {
				t.Error("the graphs give other images")
			}
		}
		if passes > 0 {
			t.Errorf("the second batch has %d passes outside graphs: %s", passes, gpu.FastPaths().Reason(fastpath.Graphs))
		}
	})
}
