package train_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"mp/attack/method"
	"mp/data"
	"mp/data/pack"
	"mp/data/synth"
	"mp/model/network"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/testenv"
	"mp/test/testjob"
	"mp/worker/train"
)

// A recipeCase is a recipe with some options overridden, as lines of a job file.
type recipeCase struct{ recipe, options string }

// recipeRun holds the inputs and results of ten updates in mp. The exported fields are the input of
// testdata/recipes.py.
type recipeRun struct {
	State    map[string]train.Array   `json:"state"` // before the updates
	Batches  []map[string]train.Array `json:"batches"`
	Steps    int                      `json:"steps"`    // of an epoch
	Schedule bool                     `json:"schedule"` // also request the full-size schedule

	result map[string]train.Array // the losses and the final state
}

// reference is PyTorch's result of a case.
type reference struct {
	Model   string                 `json:"model"`
	Images  int                    `json:"images"` // of the recipe's dataset
	Tensors map[string]train.Array `json:"tensors"`
}

// Each recipe, trained in float64, matches an independent PyTorch script: in the losses of ten
// updates of a narrow model, in the state after them, and in the learning rate and momentum of
// every update of the full-size run. With a wrong setting it does not.
func TestRecipesMatchPyTorch(t *testing.T) {
	python := testenv.Python(t)
	cases := map[string]recipeCase{
		"trades-l2-awp": {"trades2019", "adv-norm: l2; adv-eps: 0.5; adv-steps: 3; adv-step-size: 0.3; adv-awp: 0.005; adv-awp-start: 1"},
	}
	wrongSettings := map[recipeCase]string{{"wong2020", "adv-step-size: 10.01/255"}: "loss", {"cohen2019", "milestones: 30,61"}: "lr"}
	if testenv.IsLong() {
		maps.Copy(cases, map[string]recipeCase{
			"pgd-l2":        {"rice2020", "adv-norm: l2; adv-eps: 128/255; adv-steps: 3; adv-step-size: 60/255"},
			"pgd-best":      {"salman2020", "adv-step-size: 8/255"},
			"trades-cutmix": {"wang2023", "cutmix: 1; label-smoothing: 0; adv-steps: 2"},
			"apgd-14":       {"singh2023", "adv-steps: 14"},
			"apgd-l2":       {"singh2023", "adv-steps: 5; adv-norm: l2; adv-eps: 2; adv-step-size: 4"},
		})
		maps.Copy(wrongSettings, map[recipeCase]string{
			{"wong2020", "weight-decay: 5.1e-4"}: "state", {"wong2020", "adv-batch-norm: train"}: "state", {"wong2020", "min-momentum: 0.81"}: "momentum",
			{"wong2020", "std: 0.25,0.25,0.25"}: "loss", {"salman2020", "adv-init: uniform"}: "loss",
			{"singh2023", "betas: 0.9,0.999"}: "loss", {"singh2023", "adv-keep: last"}: "loss",
		})
	}
	for _, name := range job.RecipeNames() {
		if job.FindRecipe(name).Source != "" {
			cases[name] = recipeCase{recipe: name}
		}
	}
	packs, runs := tenClassPacks(t), map[string]recipeRun{}
	for name, c := range cases {
		runs[name] = c.run(t, packs)
	}
	input, err := json.Marshal(runs)
	if err != nil {
		t.Fatal(err)
	}
	script := exec.CommandContext(t.Context(), python, "testdata/recipes.py")
	script.Stdin, script.Stderr = bytes.NewReader(input), os.Stderr
	output, err := script.Output()
	var want map[string]reference
	if err == nil {
		err = json.Unmarshal(output, &want)
	}
	if err != nil {
		t.Fatalf("testdata/recipes.py, which needs a function for each recipe: %v", err)
	}
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		if model := job.FindRecipe(cases[name].recipe).Model(); model != want[name].Model {
			t.Errorf("%s: the model is %s, want %s", name, model, want[name].Model)
		}
		worst, wrong := cases[name].compare(t, runs[name], want[name])
		t.Logf("%-13s largest differences: loss %.0e, state %.0e, lr %.0e, momentum %.0e", name, worst["loss"], worst["state"], worst["lr"], worst["momentum"])
		for _, line := range wrong {
			t.Errorf("%s: %s", name, line)
		}
	}
	for c, kind := range wrongSettings {
		_, wrong := c.compare(t, c.run(t, packs), want[c.recipe])
		if !slices.ContainsFunc(wrong, func(line string) bool { return strings.HasPrefix(line, kind) }) {
			t.Errorf("%s with %s: the %s still agrees with PyTorch's", c.recipe, c.options, kind)
		}
	}
}

// tenClassPacks returns 11 training images. In batches of two, ten updates then include a partial
// batch and the start of an epoch.
func tenClassPacks(t *testing.T) (p testjob.Packs) {
	dir := t.TempDir()
	err := testjob.WriteImages(t.Context(), synth.Config{Dir: dir, Classes: 10, Train: 11, Val: 10, Seed: 1})
	for i, split := range []data.Split{data.Train, data.Val} {
		if err == nil {
			p[i], err = pack.Open(pack.Path(dir, split))
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { p[i].Close() })
	}
	return p
}

func (c recipeCase) spec(t *testing.T, more string) job.Spec {
	t.Helper()
	lines := func(text string) job.Layer { return job.File("test", []byte(strings.ReplaceAll(text, "; ", "\n"))) }
	s, err := job.Resolve(lines("data: d; recipe: "+c.recipe), lines(c.options), lines(more))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (c recipeCase) run(t *testing.T, p testjob.Packs) recipeRun {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%v: %v", c, err)
		}
	}
	narrow := "wrn-10-1"
	if strings.HasPrefix(c.spec(t, "").Model, "dm-") {
		narrow = "dm-wrn-10-1-silu"
	}
	spec := c.spec(t, "model: "+narrow+"; image-size: 16; batch-size: 2; shards: 1; precision: fp32; adv-watch-images: 0; extra-fraction: 0")
	if spec.TrainingMethod != "" {
		addRecipeMethod(t, &spec, p)
	}
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	check(err)
	defer device.Close()
	env := train.Env{Device: device, Float64: true, Log: func(string, string, bool) {}, OnProgress: func() {}}
	r, err := train.New(t.Context(), train.Config{Spec: spec, Data: pack.Dataset{Train: p[0], Val: p[1]}, Env: env})
	check(err)
	defer r.Close()
	if spec.Init != "" { // the teacher's weights, which have been rounded to float32
		must(r.Initialize(t.Context(), ""))
	}
	out := runTenUpdates(t, r)
	out.Schedule = c.options == ""
	return out
}

// addRecipeMethod traces the built-in method of s, and makes the initial network its teacher.
func addRecipeMethod(t *testing.T, s *job.Spec, p testjob.Packs) {
	t.Helper()
	runPython := func(ctx context.Context, _ []string, module string, args ...string) error {
		script := exec.CommandContext(ctx, testenv.Python(t), append([]string{"-m", "mp_trainer." + module}, args...)...)
		script.Dir, script.Stderr = "../../python", os.Stderr
		return script.Run()
	}
	initial := must(newMethodReplica(t, methodJob(t, ""), p, false))
	s.Teacher = must(checkpoint.Write(t.TempDir(), "teacher", must(initial.Snapshot()).State))
	s.TeacherSHA256 = train.TeacherDigest(must(network.Read(network.File{Path: s.Teacher})))
	s.Init = s.Teacher
	if err := train.EmbedMethod(s, must(method.Source{Function: s.TrainingMethod, Hyperparameters: map[string]string{}}.Load(t.Context(), runPython))); err != nil {
		t.Fatal(err)
	}
}

// runTenUpdates trains a float64 replica with one shard.
func runTenUpdates(t *testing.T, r *train.Replica) recipeRun {
	t.Helper()
	feed := must(train.NewShardLoader(r.Stepper, []int{0}))
	defer feed.Close()
	out := recipeRun{Steps: r.Job.StepsPerEpoch(), State: must(r.Float64State(t.Context(), false))}
	var losses []float64
	for range 10 {
		b := must(feed.Next(t.Context()))
		loss, batch, err := r.Float64Update(t.Context(), b)
		if err != nil {
			t.Fatal(err)
		}
		feed.Release(b)
		losses, out.Batches = append(losses, loss), append(out.Batches, batch)
	}
	out.result = must(r.Float64State(t.Context(), true))
	out.result["loss"] = train.Array{Data: ops.BytesOf(losses)}
	return out
}

// schedule returns the learning rate and momentum of every update, for a dataset of the given size.
func (c recipeCase) schedule(t *testing.T, images int) (lr, momentum train.Array) {
	t.Helper()
	spec := c.spec(t, "")
	steps := (images + spec.BatchSize - 1) / spec.BatchSize
	schedule, err := train.ScheduleOf(spec, steps)
	if err != nil {
		t.Fatal(err)
	}
	var rates, momenta []float64
	for update := range spec.Epochs * steps {
		rates, momenta = append(rates, schedule.LR(update)), append(momenta, schedule.Momentum(update))
	}
	return train.Array{Data: ops.BytesOf(rates)}, train.Array{Data: ops.BytesOf(momenta)}
}

// compare returns the largest difference of each kind of result, and a line for each kind that is beyond its tolerance.
func (c recipeCase) compare(t *testing.T, r recipeRun, want reference) (worst map[string]float64, wrong []string) {
	t.Helper()
	got := maps.Clone(r.result)
	if _, ok := want.Tensors["lr"]; ok {
		got["lr"], got["momentum"] = c.schedule(t, want.Images)
	}
	// The step reports its loss in float32, and holds weight decay in float32.
	tolerance := map[string]float64{"loss": 1e-6, "state": 1e-7, "lr": 1e-12, "momentum": 1e-12}
	worst, where := map[string]float64{}, map[string]string{}
	if len(got) != len(want.Tensors) {
		wrong = append(wrong, fmt.Sprintf("state: %d tensors, PyTorch has %d", len(got), len(want.Tensors)))
	}
	for name, theirs := range want.Tensors {
		kind, ours := name, got[name].Data
		if tolerance[kind] == 0 {
			kind = "state"
		}
		if len(ours) != len(theirs.Data) {
			wrong = append(wrong, fmt.Sprintf("%s: %s has %d values, PyTorch's %d", kind, name, len(ours)/8, len(theirs.Data)/8))
			continue
		}
		for i := 0; i < len(ours); i += 8 {
			a, b := math.Float64frombits(binary.LittleEndian.Uint64(ours[i:])), math.Float64frombits(binary.LittleEndian.Uint64(theirs.Data[i:]))
			d := math.Abs(a - b)
			if worst[kind] = max(worst[kind], d); !(d <= tolerance[kind]) && where[kind] == "" {
				where[kind] = fmt.Sprintf("%s: %s[%d] is %.12g, PyTorch's %.12g", kind, name, i/8, a, b)
			}
		}
	}
	return worst, append(wrong, slices.Sorted(maps.Values(where))...)
}
