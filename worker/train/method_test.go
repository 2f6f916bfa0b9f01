package train_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"mp/attack/method"
	"mp/data/pack"
	"mp/model/network"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/testenv"
	"mp/test/testjob"
	"mp/worker/train"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// methodJob returns a job with plain SGD on a narrow network. options are lines of a job file.
func methodJob(t *testing.T, options string) job.Spec {
	const base = "model: wrn-10-1; image-size: 16; batch-size: 2; shards: 1; precision: fp32; epochs: 2; lr: 0.05; momentum: 0; nesterov: false; " +
		"weight-decay: 0; clip-grad: 0; warmup: 0; schedule: constant; ema: 0.9; ema-warmup: none; label-smoothing: 0"
	return recipeCase{job.RecipeBest, base}.spec(t, options)
}

func newMethodReplica(t *testing.T, s job.Spec, p testjob.Packs, float64s bool) (*train.Replica, error) {
	device := must(ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1}))
	t.Cleanup(device.Close)
	env := train.Env{Device: device, Float64: float64s, Log: func(string, string, bool) {}, OnProgress: func() {}}
	r, err := train.New(t.Context(), train.Config{Spec: s, Data: pack.Dataset{Train: p[0], Val: p[1]}, Env: env})
	if err == nil {
		t.Cleanup(r.Close)
	}
	return r, err
}

// everythingJob returns a job with testdata/everything.json, and its teacher, which has another normalization.
func everythingJob(t *testing.T, p testjob.Packs) (job.Spec, network.Network) {
	untrained := must(newMethodReplica(t, methodJob(t, "seed: 5; mean: 0.5,0.4,0.3; std: 0.2,0.3,0.4"), p, false))
	path := must(checkpoint.Write(t.TempDir(), "teacher", must(untrained.Snapshot()).State))
	teacher := must(network.Read(network.File{Path: path}))
	s := methodJob(t, "training-method: everything.json; label-smoothing: 0.1")
	s.Teacher, s.TeacherSHA256 = path, train.TeacherDigest(teacher)
	if err := train.EmbedMethod(&s, must(method.Read(string(must(os.ReadFile("testdata/everything.json")))))); err != nil {
		t.Fatal(err)
	}
	return s, teacher
}

func float64Arrays(n network.Network) map[string]train.Array {
	arrays := map[string]train.Array{}
	for name, a := range n.Arrays {
		var values []float64
		for _, v := range (checkpoint.Tensor{DType: checkpoint.F32, Shape: a.Shape, Data: a.Data}).Float32s() {
			values = append(values, float64(v))
		}
		arrays[name] = train.Array{Shape: a.Shape, Data: ops.BytesOf(values)}
	}
	return arrays
}

// The ten updates include a partial batch, and a second epoch that reads the table and the rows of the first.
func TestMethodMatchesPyTorchLoop(t *testing.T) {
	python := testenv.Python(t)
	p := tenClassPacks(t)
	spec, teacher := everythingJob(t, p)
	r := must(newMethodReplica(t, spec, p, true))
	input := struct {
		recipeRun
		Teacher map[string]train.Array `json:"teacher"`
	}{runTenUpdates(t, r), float64Arrays(teacher)}
	for _, batch := range input.Batches {
		if bytes.Equal(batch["x"].Data, batch["view1"].Data) {
			t.Error("both views have the same augmentation")
		}
	}
	input.result["penalty"] = train.Array{Data: ops.BytesOf([]float64{float64(r.State.MethodScalars(true)["penalty"])})}

	script := exec.CommandContext(t.Context(), python, "testdata/everything_loop.py")
	script.Stdin, script.Stderr = bytes.NewReader(must(json.Marshal(input))), os.Stderr
	var want reference
	if err := json.Unmarshal(must(script.Output()), &want); err != nil {
		t.Fatal(err)
	}
	worst, wrong := recipeCase{}.compare(t, input.recipeRun, want)
	t.Logf("largest differences: loss %.0e, state %.0e", worst["loss"], worst["state"])
	for _, line := range wrong {
		t.Error(line)
	}
}

func TestJobThatDoesNotSuitItsMethodIsRejected(t *testing.T) {
	p := tenClassPacks(t)
	base, _ := everythingJob(t, p)
	traceFor := func(size string) func(*job.Spec) {
		text := strings.Replace(string(must(os.ReadFile("testdata/everything.json"))), `"channels":3`, size, 1)
		return func(s *job.Spec) { _ = train.EmbedMethod(s, must(method.Read(text))) }
	}
	for want, change := range map[string]func(*job.Spec){
		"for 1 channels": traceFor(`"channels":1`), "for 5 classes": traceFor(`"classes":5`), "images of 32 pixels": traceFor(`"image_size":32`),
		"add --teacher":               func(s *job.Spec) { s.Teacher, s.TeacherSHA256 = "", "" },
		"add --ema":                   func(s *job.Spec) { s.EMA, s.EMAWarmup = 0, "" },
		"several views":               func(s *job.Spec) { s.Mixup = .2 },
		"is corrupt":                  func(s *job.Spec) { s.MethodSHA256 = "0" },
		"the job was started with":    func(s *job.Spec) { s.TeacherSHA256 = "0" },
		"does not include the method": func(s *job.Spec) { s.MethodGraph = "" },
		"use --hyperparameters":       func(s *job.Spec) { s.AdvEps = "4/255" },
		"with s.normal":               func(s *job.Spec) { s.Noise = .25 },
	} {
		s := base
		change(&s)
		if _, err := newMethodReplica(t, s, p, false); !errors.Is(err, job.ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

// A method file is data from elsewhere: what it asks for is checked before any training.
func TestInvalidMethodFilesAreRejected(t *testing.T) {
	const valid = `{"version":1,"name":"m","constants":[],"values":[["mp.images",0],["neg","%0"],["mp.net","%1","train",null],` +
		`["sum.dim_IntList","%2",[1],false],["mp.result","%3","%2",[]]]}`
	p := tenClassPacks(t)
	load := func(text string) error {
		s := methodJob(t, "training-method: m.json")
		m, err := method.Read(text)
		if err == nil {
			err = train.EmbedMethod(&s, m)
		}
		if err == nil {
			_, err = newMethodReplica(t, s, p, false)
		}
		return err
	}
	if err := load(valid); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ old, new, want string }{
		{`{"version":1`, `{"x":1`, "not a method file"},
		{`"version":1`, `"version":3`, "upgrade mp"},
		{`"name"`, `"code":"x","name"`, "unknown field"},
		{`["neg","%0"]`, `["from_file","x"]`, "unsupported operation"},
		{`["neg","%0"]`, `["parameter","w",[1]]`, "only for networks"},
		{`["neg","%0"]`, `["dropout","%0",0.5]`, "only for networks"},
		{`["neg","%0"]`, `["mp.images",8]`, "8 views"},
		{`["neg","%0"]`, `["mp.grad","%0","%0",false]`, "mp.leaf"},
		{`["neg","%0"]`, `["mp.store","%0","a"]`, "before it is read"},
		{`["neg","%0"]`, `["mp.rows","%0","a",[3]]`, "never written"},
		{`["neg","%0"]`, `["mp.rows","%0","a",[2000,2000]]`, "the limits"},
		{`["neg","%0"]`, `["mp.log","%0","<b>"]`, "invalid name"},
		{`["neg","%0"]`, `["mp.log","%0","a"]`, "fails on images"},
		{`["neg","%0"]`, `["repeat","%0",[1,1,1000,1000]]`, "fails on images"},
		{`["neg","%0"]`, `["neg","%0"]` + strings.Repeat(`,["neg","%0"]`, 20_000), "exceed the limit"},
		{`"train",null`, `"other",null`, "unknown mode"},
		{`"train",null`, `"train","%0"`, "mp.ascend"},
		{`["mp.net","%1","train",null]`, `["mp.ema","%1"]`, "does not depend on the network"},
		{`"%2",[1],false`, `"%2",[0],false`, "must return losses"},
		{`,["mp.result","%3","%2",[]]`, ``, "the last value"},
	} {
		if err := load(strings.Replace(valid, c.old, c.new, 1)); !errors.Is(err, method.ErrInvalid) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.50s: got %v, want an error with %q", c.new, err, c.want)
		}
	}
}
