package server

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"mp/coordinator"
	"mp/coordinator/membership"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/run/metrics"
)

// A job's open options depend on its workers, not on the machine that submitted it.
func TestOpenOptionsDependOnWorkers(t *testing.T) {
	worker := func(machine string, kind job.Processor, cores, machineCores uint32) membership.Hello {
		return membership.Hello{Machine: machine, Processor: string(kind), Cores: cores, MachineCores: machineCores}
	}
	gpu := worker("a/1", job.GPU, 64, 64)
	for _, c := range []struct {
		name    string
		job     job.Spec
		shards  int
		workers []membership.Hello
		want    string // precision, channels last, threads
		why     string
	}{
		{
			"GPUs", job.Spec{}, 8, slices.Repeat([]membership.Hello{gpu}, 8), "bf16 true 1",
			"bf16, the fastest on these devices (GPU); 1 thread",
		},
		{"a GPU with a single shard", job.Spec{}, 1, []membership.Hello{gpu}, "bf16 true 64", "64 threads"},
		{
			"GPUs of two generations", job.Spec{}, 4, []membership.Hello{gpu, worker("b/2", job.OldGPU, 8, 8)}, "fp32 true 1",
			"different device types (GPU and GPU without bfloat16)",
		},
		{"the course's job", job.Spec{Recipe: job.RecipeCourse, Model: job.ModelSimpleNet}, 4, []membership.Hello{gpu}, "fp32 false 1", ""},
		{
			"CPU workers that share a machine", job.Spec{}, 4,
			[]membership.Hello{worker("a/1", job.AVX2, 16, 16), worker("b/1", job.AVX2, 16, 16)}, "fp32 true 8", "8 threads",
		},
		{
			"containers with dedicated cores", job.Spec{}, 4,
			[]membership.Hello{worker("a/1", job.AVX512BF16, 4, 64), worker("b/1", job.AVX512BF16, 6, 64)}, "bf16 true 4",
			"4 threads",
		},
		{
			"more workers than cores", job.Spec{}, 4, slices.Repeat([]membership.Hello{worker("a", job.AVX2, 2, 2)}, 3),
			"fp32 true 1", "1 thread",
		},
		{
			"a transformer on an earlier release's AMD worker", job.Spec{Model: job.ModelSimpleViT}, 4,
			[]membership.Hello{worker("a", "AVX2, AMD", 1, 1)}, "fp32 true 1", "",
		},
		{"an explicit precision", job.Spec{Precision: job.FP32}, 4, []membership.Hello{gpu}, "fp32 true 1", "fp32, as set in the job"},
		{"explicit options", job.Spec{Precision: job.TF32, Threads: 3, ChannelsLast: true}, 4, []membership.Hello{gpu}, "tf32 true 3", ""},
	} {
		s, err := job.Resolve(func(s *job.Spec) error {
			for _, o := range job.Options() {
				if o.Value(c.job) != o.Value(job.Spec{}) {
					if err := o.Set(s, o.Value(c.job)); err != nil {
						return err
					}
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		s.Shards = c.shards
		open := OpenOptions(s, c.job)
		if slices.Contains(open, openPrecision) { // as a client with other devices may have chosen
			s.Precision = job.TF32
		}
		text, err := json.Marshal(s)
		if err != nil {
			t.Fatal(err)
		}
		options, why := resolveDeviceOptions(membership.UnresolvedJob{Spec: text, AutoOptions: open, Workers: c.workers})
		if names := slices.Sorted(maps.Keys(options)); !slices.Equal(names, slices.Sorted(slices.Values(open))) {
			t.Errorf("%s: chose %q of the open options %q", c.name, names, open)
		}
		merged := map[string]json.RawMessage{}
		if err := json.Unmarshal(text, &merged); err != nil {
			t.Fatal(err)
		}
		maps.Copy(merged, options)
		if text, err = json.Marshal(merged); err != nil {
			t.Fatal(err)
		}
		var got job.Spec
		if err := json.Unmarshal(text, &got); err != nil {
			t.Fatal(err)
		}
		shown := strings.Join([]string{
			got.Precision, map[bool]string{true: "true", false: "false"}[got.ChannelsLast], optionValue(t, "threads", got),
		}, " ")
		if shown != c.want || !strings.Contains(why, c.why) {
			t.Errorf("%s: got %q (%s), want %q (%s)", c.name, shown, why, c.want, c.why)
		}
	}
}

func TestOnlyGPUsGetFusedLayers(t *testing.T) {
	for _, c := range []struct {
		processor job.Processor
		open      []string
		want      string
	}{{job.GPU, []string{OpenGPULayers}, `"tuned"`}, {job.AVX2, []string{OpenGPULayers}, ""}, {job.GPU, []string{openThreads}, ""}} {
		workers := []membership.Hello{{Processor: string(c.processor)}}
		options, reason := resolveDeviceOptions(membership.UnresolvedJob{Spec: []byte("{}"), AutoOptions: c.open, Workers: workers})
		if len(options) > 0 && reason == "" { // job.yaml is rewritten only if there is one
			t.Errorf("%s with %q open: no reason for the chosen options", c.processor, c.open)
		}
		if got := string(options[OpenGPULayers]); got != c.want {
			t.Errorf("%s with %q open: gpu-layers is %q, want %q", c.processor, c.open, got, c.want)
		}
	}
}

func TestMemoryFormatThatAnEarlierClientLeftOpenGetsTheDefault(t *testing.T) {
	options, _ := resolveDeviceOptions(membership.UnresolvedJob{
		Spec:        []byte(`{"model":"simplevit","recipe":"best","channels-last":false}`),
		AutoOptions: []string{openChannelsLast},
		Workers:     []membership.Hello{{Processor: string(job.AVX2)}},
	})
	if got := string(options[openChannelsLast]); got != "true" {
		t.Errorf("channels-last is %q, want true", got)
	}
}

func optionValue(t *testing.T, name string, s job.Spec) string {
	t.Helper()
	for _, o := range job.Options() {
		if o.Name == name {
			return o.Value(s)
		}
	}
	t.Fatalf("no option %q", name)
	return ""
}

// A run's job.yaml records the coordinator's choices, even if the directory was created while the
// job was queued.
func TestJobFileRecordsChosenOptions(t *testing.T) {
	s, err := job.Default(job.Spec{})
	if err != nil {
		t.Fatal(err)
	}
	s.Data = "photos"
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	j := &mppb.Job{Directory: "here", Spec: text}
	runs := t.TempDir()
	r := newRunSinks(Config{Coordinator: coordinator.Config{ID: "coordinator-1", RunsDir: runs}})
	r.LookupJob = func(string) (*mppb.Job, error) { return j, nil }
	sink, err := r.sink("job-1")
	if err != nil {
		t.Fatal(err)
	}
	defer sink.(jobSink).Close()
	read := func() (job.Spec, string) {
		content, err := os.ReadFile(filepath.Join(runs, "here", rundir.JobFile))
		if err != nil {
			t.Fatal(err)
		}
		got, err := job.Resolve(job.File("job.yaml", content))
		if err != nil {
			t.Fatal(err)
		}
		return got, string(content)
	}
	if got, _ := read(); got.Shards != s.Shards {
		t.Errorf("before it starts the job has %d shards, want %d", got.Shards, s.Shards)
	}
	s.Shards = 8
	if text, err = json.Marshal(s); err != nil {
		t.Fatal(err)
	}
	j = &mppb.Job{Directory: "here", Spec: text, Started: 1, Decided: "8 shards for 8 workers"}
	sink.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindMessage, Message: &metrics.Message{Topic: "job", Text: "job-1 starts"}})
	if got, content := read(); got.Shards != 8 || !strings.Contains(content, "# chosen when the job started: 8 shards for 8 workers\n") {
		t.Errorf("after its start the run has the job file\n%s", content)
	}
}

func TestClusterHasOneShardPerGPU(t *testing.T) {
	for _, gpus := range []int{1, 2, 3, 6, 24, 48} {
		workers := slices.Repeat([]membership.Hello{{Processor: string(job.GPU)}}, gpus)
		options, _ := resolveDeviceOptions(membership.UnresolvedJob{Spec: []byte(`{"batch-size":512,"shards":4}`), AutoShards: true, Planned: gpus, Workers: workers})
		if got := string(options["shards"]); got != strconv.Itoa(gpus) {
			t.Errorf("%d GPUs: got %s shards", gpus, got)
		}
	}
}
