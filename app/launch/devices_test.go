package launch

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"mp/internal/badinput"
	"mp/internal/sharding"
	"mp/ops"
	"mp/run/job"
)

func TestWorkerPlacement(t *testing.T) {
	for _, c := range []struct {
		name          string
		request       deviceRequest
		device        string
		shards, batch int
		threads       int
		devices       string
		wantShards    int
		wantThreads   int
		reason        string
	}{
		{
			name: "CPU, one shard", request: deviceRequest{Machine: Machine{Cores: 4}},
			devices: "cpu", wantShards: 1, wantThreads: 4, reason: "CPU, 4 cores",
		},
		{
			name: "CPU, 8 shards", request: deviceRequest{explicit: job.Spec{Shards: 1}, Machine: Machine{Cores: 4}}, shards: 8,
			devices: "cpu cpu cpu cpu", wantShards: 8, wantThreads: 1, reason: "one per core",
		},
		{
			name: "one core", request: deviceRequest{Machine: Machine{Cores: 1}},
			devices: "cpu", wantShards: 1, wantThreads: 1, reason: "1 core",
		},
		{
			name: "one explicit worker", request: deviceRequest{workers: 1, Machine: Machine{Cores: 2}},
			devices: "cpu", wantShards: 4, wantThreads: 1, reason: "(--workers)",
		},
		{
			name:    "no GPU",
			request: deviceRequest{Machine: Machine{Cores: 1, NoGPU: &ops.DeviceError{Text: "the driver finds none", Kind: ops.ErrNoGPU}}},
			devices: "cpu", wantShards: 1, wantThreads: 1, reason: "no GPU: the driver finds none",
		},
		{
			name:    "explicit CPU with a broken GPU",
			request: deviceRequest{Machine: Machine{Cores: 1, NoGPU: &ops.DeviceError{Text: "broken", Kind: ops.ErrDevice}}}, device: "cpu",
			devices: "cpu", wantShards: 1, wantThreads: 1, reason: "1 worker",
		},
		{
			name: "three workers", request: deviceRequest{workers: 3, Machine: Machine{Cores: 2}},
			devices: "cpu cpu cpu", wantShards: 4, wantThreads: 1,
		},
		{
			name: "five workers", request: deviceRequest{workers: 5, Machine: Machine{Cores: 8}},
			devices: "cpu cpu cpu cpu cpu", wantShards: 5, wantThreads: 1,
		},
		{
			name: "five workers, odd batch", request: deviceRequest{workers: 5, Machine: Machine{Cores: 8}}, batch: 25,
			devices: "cpu cpu cpu cpu cpu", wantShards: 5, wantThreads: 1,
		},
		{
			name: "workers and one shard", request: deviceRequest{workers: 2, explicit: job.Spec{Shards: 1}, Machine: Machine{Cores: 2}},
			devices: "cpu cpu", wantShards: 1, wantThreads: 2, reason: "leaves 1 spare",
		},
		{
			name: "explicit threads", request: deviceRequest{workers: 2, Machine: Machine{Cores: 8}}, threads: 4,
			devices: "cpu cpu", wantShards: 4, wantThreads: 4,
		},
		{
			name: "a GPU", request: deviceRequest{Machine: Machine{Cores: 4, GPUs: equalGPUs(1)}},
			devices: "0", wantShards: 1, wantThreads: 4,
		},
		{
			name: "two GPUs, one shard", request: deviceRequest{Machine: Machine{Cores: 4, GPUs: equalGPUs(2)}}, batch: 32,
			devices: "0", wantShards: 1, wantThreads: 4, reason: "--gpus all",
		},
		{
			name: "all GPUs by default", request: deviceRequest{Machine: Machine{Cores: 4, GPUs: equalGPUs(6)}}, batch: 512,
			devices: "0 1 2 3 4 5", wantShards: 6, wantThreads: 1,
		},
		{
			name: "as many GPUs as the batch keeps busy", request: deviceRequest{Machine: Machine{Cores: 4, GPUs: equalGPUs(8)}}, batch: 100,
			devices: "0 1 2", wantShards: 3, wantThreads: 1, reason: "only 3 of the 8 GPUs",
		},
		{
			name: "two GPUs, shards", request: deviceRequest{explicit: job.Spec{Shards: 1}, Machine: Machine{Cores: 4, GPUs: equalGPUs(2)}}, shards: 4,
			devices: "0 1", wantShards: 4, wantThreads: 1,
		},
		{
			name: "all GPUs", request: deviceRequest{gpus: "all", Machine: Machine{Cores: 4, GPUs: equalGPUs(3)}},
			devices: "0 1 2", wantShards: 3, wantThreads: 1,
		},
		{
			name: "some GPUs", request: deviceRequest{gpus: "2, 0", Machine: Machine{Cores: 4, GPUs: equalGPUs(3)}},
			devices: "2 0", wantShards: 2, wantThreads: 1,
		},
		{
			name: "three GPUs, even batch", request: deviceRequest{gpus: "all", Machine: Machine{GPUs: equalGPUs(3)}}, batch: 96,
			devices: "0 1 2", wantShards: 3, wantThreads: 1,
		},
		{
			name:    "GPUs and a resumed run's shards",
			request: deviceRequest{gpus: "all", explicit: job.Spec{Shards: 4}, Machine: Machine{GPUs: equalGPUs(2)}}, shards: 4,
			devices: "0 1", wantShards: 4, wantThreads: 1,
		},
		{
			name: "CPU on a machine with GPUs", request: deviceRequest{workers: 2, Machine: Machine{Cores: 2, GPUs: equalGPUs(1)}},
			devices: "cpu cpu", wantShards: 4, wantThreads: 1, reason: "--gpus all",
		},
		{
			name: "explicit GPU", request: deviceRequest{Machine: Machine{Cores: 2, GPUs: equalGPUs(2)}}, device: "1",
			devices: "1", wantShards: 1, wantThreads: 2,
		},
		{
			name: "explicit CPU", request: deviceRequest{Machine: Machine{Cores: 2, GPUs: equalGPUs(2)}}, device: "cpu",
			devices: "cpu", wantShards: 1, wantThreads: 2,
		},
	} {
		s := job.Spec{Device: job.DeviceAuto, Shards: max(c.shards, 1), BatchSize: 64, Threads: c.threads}
		if c.device != "" {
			s.Device = c.device
		}
		if c.batch > 0 {
			s.BatchSize = c.batch
		}
		l, err := c.request.choose(&s)
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
			continue
		}
		if got := strings.Join(l.Workers, " "); got != c.devices || s.Shards != c.wantShards || s.Threads != c.wantThreads {
			t.Errorf("%s: got %q, %d shards, %d threads; want %q, %d, %d", c.name, got, s.Shards, s.Threads, c.devices, c.wantShards, c.wantThreads)
		}
		if !strings.Contains(l.Reason, c.reason) || l.Reason == "" {
			t.Errorf("%s: reason %q, want %q", c.name, l.Reason, c.reason)
		}
	}
}

func TestSmallShardsOnGPUsGetAWarning(t *testing.T) {
	for _, c := range []struct {
		gpus, batch, shards int
		optimizer, want     string
	}{
		{1, 8, 0, job.SGD, ""},
		{2, 64, 0, job.SGD, ""},
		{8, 64, 0, job.SGD, "--batch-size 256 --lr 0.4"},
		{8, 64, 0, job.AdamW, "--batch-size 256 --lr 0.2"},
		{3, 64, 0, job.SGD, "--batch-size 96 --lr 0.15"},
		{3, 100, 0, job.SGD, ""},
		{2, 64, 4, job.SGD, "--batch-size 128 --lr 0.2"},
	} {
		s := job.Spec{Device: job.DeviceAuto, Shards: max(c.shards, 1), BatchSize: c.batch, Optimizer: c.optimizer, LR: .1}
		l, err := deviceRequest{gpus: "all", explicit: job.Spec{Shards: c.shards}, Machine: Machine{GPUs: equalGPUs(c.gpus)}}.choose(&s)
		if err != nil || !strings.HasSuffix(l.Warning, c.want) || (l.Warning == "") != (c.want == "") {
			t.Errorf("%+v: got %q, %v", c, l.Warning, err)
		}
	}
}

func TestOldGPUsDefaultToFP16(t *testing.T) {
	for kind, want := range map[job.Processor]string{job.OldGPU: job.FP16, job.GPU: job.BF16} {
		s := job.Spec{Recipe: job.RecipeBest, Model: job.ModelSimpleNet, Device: job.DeviceAuto, Shards: 1, BatchSize: 64, Precision: job.FP32}
		if _, err := (deviceRequest{Machine: Machine{Cores: 2, GPUs: []GPU{{Device: job.Device{Processor: kind}}}}}).choose(&s); err != nil || s.Precision != want {
			t.Errorf("%s: got %s, %v; want %s", kind, s.Precision, err, want)
		}
	}
}

// The weights depend on the shards, so these must not vary with the number of workers.
func TestShardsAreTheSameForFewWorkers(t *testing.T) {
	for n := 1; n <= sharding.CPUDefault; n++ {
		s := job.Spec{Device: job.DeviceAuto, Shards: 1, BatchSize: 64}
		if _, err := (deviceRequest{workers: n, Machine: Machine{Cores: 3}}).choose(&s); err != nil || s.Shards != sharding.CPUDefault || s.Threads != 1 {
			t.Errorf("%d workers: %d shards, %d threads, %v", n, s.Shards, s.Threads, err)
		}
	}
}

func TestInvalidPlacementsAreRejected(t *testing.T) {
	none := &ops.DeviceError{Text: "the driver finds none", Kind: ops.ErrNoGPU}
	old := &ops.DeviceError{Text: "the driver is too old", Kind: ops.ErrNoDevice, Advice: "install a newer one"}
	for _, c := range []struct {
		request deviceRequest
		device  string
		want    string
	}{
		{deviceRequest{workers: 2, gpus: "all", Machine: Machine{GPUs: equalGPUs(2)}}, "auto", "cannot be used together"},
		{deviceRequest{gpus: "all", Machine: Machine{Cores: 2, NoGPU: none}}, "auto", "no NVIDIA GPU"},
		{deviceRequest{Machine: Machine{Cores: 2, NoGPU: old}}, "auto", "install a newer one; or train on the CPU with --workers 2"},
		{deviceRequest{gpus: "0,2", Machine: Machine{GPUs: equalGPUs(2)}}, "auto", "this machine has 2"},
		{deviceRequest{Machine: Machine{GPUs: equalGPUs(2)}}, "3", "GPU 3 does not exist: this machine has 2 GPUs"},
		{deviceRequest{Machine: Machine{GPUs: equalGPUs(1)}}, "1", "this machine has 1 GPU, numbered from 0"},
		{deviceRequest{Machine: Machine{Cores: 2, NoGPU: none}}, "0", "no NVIDIA GPU"},
		{deviceRequest{gpus: "0,0", Machine: Machine{GPUs: equalGPUs(2)}}, "auto", "lists GPU 0 twice"},
		{deviceRequest{gpus: "x", Machine: Machine{GPUs: equalGPUs(2)}}, "auto", "must be all"},
		{deviceRequest{gpus: "0", Machine: Machine{GPUs: equalGPUs(2)}}, "cpu", "cannot be used together"},
		{deviceRequest{workers: 2, Machine: Machine{GPUs: equalGPUs(2)}}, "0", "each GPU runs one worker"},
	} {
		s := job.Spec{Device: c.device, Shards: 1, BatchSize: 64}
		if _, err := c.request.choose(&s); !errors.As(err, new(*badinput.Error)) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v, want %q", c.request, err, c.want)
		}
	}
}

// An explicit precision, and that of the course, are never replaced.
func TestPrecisionIsChosen(t *testing.T) {
	on := func(p job.Processor) deviceRequest { return deviceRequest{Machine: Machine{Cores: 2, CPU: p}} }
	withExplicit := func(r deviceRequest, precision string) deviceRequest {
		r.explicit.Precision = precision
		return r
	}
	for _, c := range []struct {
		name          string
		request       deviceRequest
		recipe, model string
		want          string
	}{
		{"fast bf16", on(job.AVX512BF16), job.RecipeBest, job.ModelSceneNet, job.BF16},
		{"slow bf16", on(job.AVX512), job.RecipeBest, job.ModelSimpleNet, job.FP32},
		{"SimpleNet with AVX2", on(job.AVX2), job.RecipeBest, job.ModelSimpleNet, job.FP32},
		{"SimpleViT with AVX2", on(job.AVX2), job.RecipeBest, job.ModelSimpleViT, job.FP32},
		{"a GPU", deviceRequest{Machine: Machine{Cores: 2, GPUs: equalGPUs(1), CPU: job.AVX2}}, job.RecipeBest, job.ModelSimpleViT, job.BF16},
		{"explicit precision", withExplicit(on(job.AVX512BF16), job.FP32), job.RecipeBest, job.ModelSceneNet, job.FP32},
		{"recipe course", on(job.AVX512BF16), job.RecipeCourse, job.ModelSimpleNet, job.FP32},
	} {
		s := job.Spec{Recipe: c.recipe, Model: c.model, Device: job.DeviceAuto, Shards: 1, BatchSize: 64, Precision: job.FP32, ChannelsLast: true}
		l, err := c.request.choose(&s)
		explained, wantExplained := strings.Contains(l.Reason, "faster here"), c.want == job.BF16
		matches := s.Precision == c.want && s.ChannelsLast
		if err != nil || !matches || explained != wantExplained {
			t.Errorf("%s: got %s, channels last %t (%s), %v; want %s, true", c.name, s.Precision, s.ChannelsLast, l.Reason, err, c.want)
		}
	}
}

func TestClusterJobKeepsExplicitPrecision(t *testing.T) {
	s, explicit := job.Spec{Recipe: job.RecipeBest, Precision: job.FP32}, job.Spec{Precision: job.FP32}
	if got := withClusterDefaults(s, explicit, Machine{CPU: job.AMX}); got.Precision != job.FP32 {
		t.Errorf("got precision %s, want the explicit fp32", got.Precision)
	}
}

func equalGPUs(n int) []GPU { return slices.Repeat([]GPU{{Device: job.Device{Processor: job.GPU}}}, n) }

func TestTwoGPUModels(t *testing.T) {
	t4 := GPU{Name: "T4", Device: job.Device{Processor: job.OldGPU, Type: "7.5", Capacity: 40}}
	h200 := GPU{Name: "H200", Device: job.Device{Processor: job.GPU, Type: "9.0", Capacity: 132}}
	for _, c := range []struct{ gpus, optimizer, resumed, want, warning string }{
		{"", job.SGD, "", "1 bf16", "on GPU 1 (H200) without GPU 0 (T4) and GPU 2 (T4)"},
		{"all", job.SGD, "", "1 bf16", "--gpus 0,1,2 uses them together"},
		{"all", job.SGD, "7.5", "0 2 fp16", "without GPU 1"},
		{"0,1", job.SGD, "", "0 1 fp32", "this run is not reproducible"},
		{"0,1", job.Muon, "", "1 bf16", "with Muon"},
		{"1", job.SGD, "", "1 bf16", ""},
	} {
		s := job.Spec{Device: job.DeviceAuto, Shards: 1, BatchSize: 256, Precision: job.FP32, Optimizer: c.optimizer}
		d, err := deviceRequest{gpus: c.gpus, resumedType: c.resumed, Machine: Machine{GPUs: []GPU{t4, h200, t4}}}.choose(&s)
		if got := strings.Join(append(d.Workers, s.Precision), " "); err != nil || got != c.want || s.Shards != len(d.Workers) {
			t.Errorf("%+v: got %q with %d shards, %v", c, got, s.Shards, err)
		}
		if !strings.Contains(d.TypeWarning, c.warning) || (d.TypeWarning == "") != (c.warning == "") {
			t.Errorf("%+v: got the warning %q", c, d.TypeWarning)
		}
	}
}
