package job

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestOptionsNameEveryFieldOnce(t *testing.T) {
	var s Spec
	fields := slices.DeleteFunc(reflect.VisibleFields(reflect.TypeOf(s)), func(f reflect.StructField) bool { return f.Anonymous || f.Tag.Get("yaml") == "-" })
	byPointer := map[any]string{}
	for _, o := range Options() {
		p := o.Field(&s)
		if other, duplicate := byPointer[p]; duplicate {
			t.Errorf("options %s and %s share a field", other, o.Name)
		}
		byPointer[p] = o.Name
		if o.Help == "" || o.Group == "" {
			t.Errorf("option %s has no help or no group", o.Name)
		}
	}
	if got, want := len(byPointer), len(fields); got != want {
		t.Fatalf("got %d options, want one for each of %d fields", got, want)
	}
	v := reflect.ValueOf(&s).Elem()
	for _, f := range fields {
		name := byPointer[v.FieldByIndex(f.Index).Addr().Interface()]
		for _, tag := range []string{"yaml", "json"} {
			if got := strings.TrimSuffix(f.Tag.Get(tag), ",omitempty"); got != name {
				t.Errorf("field %s: %s tag is %q, want %q", f.Name, tag, got, name)
			}
		}
	}
}

// The values are from the command lines and defaults of the course's reference implementation.
func TestCourseRecipeMatchesReference(t *testing.T) {
	for _, c := range []struct {
		model, conv, optimizer     string
		epochs                     int
		lr, momentum, decay, clips float64
	}{
		{"simplenet", "library", "sgd", 60, 0.1, 0.9, 0.0001, 0},
		{"simplenet", "own", "sgd", 10, 0.1, 0.9, 0.0001, 0},
		{"simplevit", "library", "adamw", 90, 0.01, 0, 0.05, 1},
		{"resnet18", "library", "sgd", 60, 0.1, 0.9, 0.0001, 0},
		{"resnet18", "own", "sgd", 60, 0.1, 0.9, 0.0001, 0},
		{"scenenet", "library", "sgd", 60, 0.1, 0.9, 0.0001, 0},
	} {
		got, err := Default(Spec{Recipe: "course", Model: c.model, Conv: c.conv})
		if err != nil {
			t.Fatal(err)
		}
		want := Spec{
			Recipe: "course", Model: c.model, Conv: c.conv, Epochs: c.epochs, BatchSize: 256, Shards: 1, ImageSize: "128",
			Optimizer: c.optimizer, LR: c.lr, Schedule: "cosine", Warmup: 5, Momentum: c.momentum,
			WeightDecay: c.decay, DecayAll: true, ClipGrad: c.clips, HeadLRFactor: 1,
			Sampling: "uniform", StoreSize: "auto", Store: "auto", SkipBad: "0.1%", Augment: "course",
			ValSplit: "0.1", ValBatch: 100, Scale: "144", Interpolation: "random",
			Adversarial: "none", AdvBatchNorm: "eval", AdvPrecision: "same", AdvWatch: "tell",
			Device: "auto", Precision: "fp32", PrintFreq: 10, KeepCheckpoints: 2, Pictures: true, TiesByLoss: true,
		}
		want.Layers = "library"
		if c.model == "simplevit" {
			want.Layers = "fused"
		}
		want.ValSize, want.ValFrom, want.Channels, want.Mean, want.Std = "128", "files", 3, "0.485,0.456,0.406", "0.229,0.224,0.225"
		want.Fit, want.Background, want.PixelRange, want.Flip = "crop", "white", "auto", true
		if got = got.ForData(miniPlaces); got != want {
			t.Errorf("course %s %s:\n got %+v\nwant %+v", c.model, c.conv, got, want)
		}
	}
}

func TestEveryDefaultIsValid(t *testing.T) {
	for _, recipe := range []string{RecipeCourse, RecipeBest} {
		for _, model := range ModelNames() {
			for _, optimizer := range []string{"", SGD, AdamW} {
				s, err := Default(Spec{Recipe: recipe, Model: model, Optimizer: optimizer})
				s.Data = "d"
				if err == nil {
					err = s.Validate()
				}
				if err != nil {
					t.Errorf("%s %s %s: %v", recipe, model, optimizer, err)
				}
			}
		}
	}
	if strong, err := Default(Spec{Augment: AugmentStrong}); err != nil || strong.Mixup != 0.2 || strong.Cutmix != 1 {
		t.Errorf("strong augmentation: got mixup %g and cutmix %g, %v; want 0.2 and 1", strong.Mixup, strong.Cutmix, err)
	}
	short, err := Default(Spec{Epochs: 1})
	if err != nil {
		t.Fatal(err)
	}
	if short.Warmup != 0.2 {
		t.Errorf("one epoch: got warmup %g, want 0.2", short.Warmup)
	}
}

func TestLaterLayersOverrideEarlierOnes(t *testing.T) {
	file := File("job.yaml", []byte("# a job\nmodel: simplenet\nrecipe: course\nbatch-size: 64\nimage-size: 128\nname: \"night run\"\nlr: 2e-2 # small\n"))
	flags := func(s *Spec) error { s.BatchSize = 32; return nil }
	s, err := Resolve(file, flags)
	if err != nil {
		t.Fatal(err)
	}
	if s.BatchSize != 32 {
		t.Errorf("batch size is %d, want the flag's 32", s.BatchSize)
	}
	if s.LR != 0.02 || s.Model != "simplenet" || s.Name != "night run" || s.ImageSize != "128" {
		t.Errorf("the file's values are not in %+v", s)
	}
	if s.Epochs != 60 || s.ValBatch != 100 || s.ForData(miniPlaces).Scale != "144" {
		t.Errorf("defaults are not those of the recipe that the file chooses: %+v", s)
	}
}

func TestJobFileRoundTrip(t *testing.T) {
	want, err := Default(Spec{})
	if err != nil {
		t.Fatal(err)
	}
	want.Data, want.Name, want.Seed, want.Device = `C:\a "b": #c`, "x.y", 1<<63+1, "0"
	want.LR, want.ImageSize = 1e-8, "96:0-3,128:4-"
	want.ClassWeights, want.Freeze, want.Sampling = `{"a \"b\": c":1.5,"it's":2}`, "stem,layer1.*", SamplingBalanced
	text, err := want.YAML()
	if err != nil {
		t.Fatal(err)
	}
	got, err := Resolve(File("job.yaml", text))
	if err != nil {
		t.Fatalf("read back: %v\n%s", err, text)
	}
	if got != want {
		t.Errorf("read back\n got %+v\nwant %+v\nfrom\n%s", got, want, text)
	}
}

// The same job in different YAML styles, encodings and line endings.
func TestJobFileSyntaxVariants(t *testing.T) {
	const clean = "model: scenenet\ninit: my weights.pth\nseed: 10\nepochs: 10\n"
	utf16 := "\xff\xfe"
	for _, c := range []byte(clean) {
		utf16 += string([]byte{c, 0})
	}
	want, err := Resolve(File("clean", []byte(clean)))
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{
		"model: scenenet\ninit: >-\n  my weights.pth\nseed: 010\nepochs: 010\n",
		"model: scenenet\ninit: |\n  my weights.pth\nseed: 0xa\nepochs: 10",
		"model: scenenet\ninit: &d my weights.pth\nseed: &n 10\nepochs: *n\n",
		"model: !!str scenenet\ninit: 'my weights.pth'\nseed: \"10\"\nepochs: 10 # ten\n",
		"---\nmodel: scenenet\ninit:\n  my\n  weights.pth\nseed: 10\nepochs: 10\n...\n",
		"\ufeff" + clean, strings.ReplaceAll(clean, "\n", "\r\n"), strings.ReplaceAll(clean, "\n", "\r"), utf16, strings.ReplaceAll(clean, ": ", ":\u00a0"),
		"{model: scenenet, init: my weights.pth, seed: 10, epochs: 10}",
	} {
		if got, err := Resolve(File("job.yaml", []byte(text))); err != nil || got != want {
			t.Errorf("%q: got %+v, %v", text, got, err)
		}
	}
}

// A coordinator may store jobs of an earlier version, which lack the newer options.
func TestUnmarshalJSONFillsMissingOptions(t *testing.T) {
	want, err := Default(Spec{})
	if err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	var fields map[string]any
	if err := json.Unmarshal(text, &fields); err != nil {
		t.Fatal(err)
	}
	for _, option := range []string{"early-stop", "freeze", "head-lr-factor", "class-weights", "sampling", "store-size", "store", "skip-bad", "val-split"} {
		delete(fields, option)
	}
	delete(fields, "seed") // a float64 cannot represent every seed
	if text, err = json.Marshal(fields); err != nil {
		t.Fatal(err)
	}
	var got Spec
	if err := json.Unmarshal(text, &got); err != nil || got != want {
		t.Errorf("got %+v, %v\nwant %+v", got, err, want)
	}
}

func TestJobFileErrorsNameTheLine(t *testing.T) {
	for _, c := range []struct{ file, want string }{
		{"model: simplenet\nbath-size: 3\n", `line 2: unknown key "bath-size": did you mean "batch-size"?`},
		{"weight_decay: 3", `line 1: unknown key "weight_decay": did you mean "weight-decay"?`},
		{"gpu-count: 3", `line 1: unknown key "gpu-count": valid keys are the flags`},
		{"model: vgg", `line 1: model "vgg": must be one of simplenet, simplevit, resnet18, scenenet`},
		{"epochs: 3\nepochs: 4", `line 2: mapping key "epochs" already defined`},
		{"\n\nepochs: 1.5", `line 3: epochs "1.5": expected an integer`},
		{"epochs: 99999999999", `expected an integer`},
		{"seed: -1", `seed "-1": expected a non-negative integer`},
		{"lr: .inf", `lr ".inf": expected a finite number`},
		{"nesterov: maybe", `expected true or false`},
		{"epochs:", `epochs: expected a single value`},
		{"epochs: [1, 2]", `epochs: expected a single value`},
		{"- epochs", `line 1: expected "key: value" lines`},
		{"epochs: 3\n---\nepochs: 4", `contains 2 YAML documents`},
		{"epochs: [", `line 1`},
		{"epochs: 3\n\tlr: 2", `line 2`},
		{"epochs: *n", `epochs: expected a single value`},
		{"epochs: 3\nname: caf\xe9", `line 2 is not UTF-8: save the file as UTF-8`},
	} {
		_, err := Resolve(File("j.yaml", []byte(c.file)))
		if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), "job file j.yaml") {
			t.Errorf("job file %q:\n got %v\nwant %s", c.file, err, c.want)
		}
	}
}

func FuzzJobFile(f *testing.F) {
	f.Add([]byte("model: simplenet\nimage-size: 96:0-15,128:16-\n"))
	f.Add([]byte("lr: &a .inf\nb: *a"))
	f.Fuzz(func(t *testing.T, content []byte) {
		s, err := Resolve(File("j.yaml", content))
		if err != nil {
			if !errors.Is(err, ErrConfig) {
				t.Errorf("error is not ErrConfig: %v", err)
			}
			return
		}
		_ = s.Validate()
		_ = s.Table(80, nil)
	})
}

func TestValidateListsEveryContradiction(t *testing.T) {
	good, err := Default(Spec{})
	if err != nil {
		t.Fatal(err)
	}
	good.Data = "d"
	if err := good.Validate(); err != nil {
		t.Fatalf("default: %v", err)
	}
	for _, c := range []struct {
		change func(*Spec)
		want   string
	}{
		{func(s *Spec) { s.Data = "" }, "no data"},
		{func(s *Spec) { s.Name = "../x" }, "--name"},
		{func(s *Spec) { s.Device = "-1" }, "--device"},
		{func(s *Spec) { s.ValSize, s.Scale = "128", "96" }, "--scale"},
		{func(s *Spec) { s.ValSplit = "1" }, "--val-split"},
		{func(s *Spec) { s.StoreSize = "8" }, "--store-size \"8\": must be auto, or 16 to 1024"},
		{func(s *Spec) { s.Store = "png" }, "--store"},
		{func(s *Spec) { s.SkipBad = "some" }, "--skip-bad invalid value \"some\": expected a count"},
		{func(s *Spec) { s.Epochs = 0 }, "--epochs 0: must be 1 to"},
		{func(s *Spec) { s.Momentum = 1 }, "--momentum 1: must be at least 0 and less than 1"},
		{func(s *Spec) { s.LR = 0 }, "--lr 0: the learning rate must be positive"},
		{func(s *Spec) { s.Shards = 3000 }, "cannot be split into 3000 shards"},
		{func(s *Spec) { s.Optimizer = AdamW; s.Momentum = 0 }, "--nesterov requires --optimizer sgd"},
		{func(s *Spec) { s.Optimizer = AdamW; s.Nesterov = false }, "--momentum requires --optimizer sgd"},
		{func(s *Spec) { s.Momentum = 0 }, "--nesterov requires --momentum"},
		{func(s *Spec) { s.Warmup = 27 }, "lower --warmup"},
		{func(s *Spec) { s.Model, s.ImageSize, s.Conv = ModelSimpleViT, "128", ConvOwn }, "--conv own requires a convolutional model"},
		{func(s *Spec) { s.Resume, s.Init = "a", "b" }, "--resume continues"},
		{func(s *Spec) { s.InitPartial = true }, "--init-partial requires"},
		{func(s *Spec) { s.Augment = "none"; s.Mixup = 0.2 }, "cannot be used with --augment none"},
		{func(s *Spec) { s.ImageSize = "96:0-3" }, "last range must be open-ended"},
		{func(s *Spec) { s.ImageSize = "96:0-3,128:5-" }, "must start at 4"},
		{func(s *Spec) { s.ImageSize = "96:0-,128:5-" }, "no end"},
		{func(s *Spec) { s.ImageSize = "96:0-26,128:27-" }, "would start at epoch 27"},
		{func(s *Spec) { s.ImageSize = "8" }, "8 pixels"},
		{func(s *Spec) { s.ImageSize = "96:5-3" }, "must start at 0"},
		{func(s *Spec) { s.ImageSize = "" }, "expected auto"},
		{func(s *Spec) { s.Model = ModelSimpleViT; s.ImageSize = "96" }, "simplevit supports only 128 px images"},
		{func(s *Spec) { s.EarlyStop = -1 }, "--early-stop -1: must be 0 to"},
		{func(s *Spec) { s.HeadLRFactor = 0 }, "--head-lr-factor 0: must be positive"},
		{func(s *Spec) { s.Sampling = "fair" }, `--sampling "fair": must be one of uniform, balanced`},
		{func(s *Spec) { s.Sampling, s.ClassWeights = SamplingBalanced, WeightsBalanced }, "both correct for class imbalance"},
		{func(s *Spec) { s.ClassWeights = "weights.txt" }, `--class-weights "weights.txt": must be balanced, or a file`},
		{func(s *Spec) { s.ClassWeights = `{"a":-1}` }, `class "a" has weight -1`},
		{func(s *Spec) { s.Precision = "fp8" }, "must be one of fp32, tf32, bf16, fp16"},
	} {
		s := good
		c.change(&s)
		err := s.Validate()
		if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "problems") {
			t.Errorf("got %v, want the single error %q", err, c.want)
		}
	}
	s := good
	s.Epochs, s.Shards, s.Resume, s.Init = 0, 3000, "a", "b"
	if err := s.Validate(); err == nil || strings.Count(err.Error(), "\n  - ") != 3 {
		t.Errorf("got %v, want three problems", err)
	}
}

func TestSizes(t *testing.T) {
	sizes, err := ParseSizes("96:0-15,112:16-20, 128:21-")
	if err != nil {
		t.Fatal(err)
	}
	for epoch, want := range map[int]int{0: 96, 15: 96, 16: 112, 20: 112, 21: 128, 1000: 128} {
		if got := sizes.At(epoch); got != want {
			t.Errorf("epoch %d: got %d, want %d", epoch, got, want)
		}
	}
	if got := sizes.Max(); got != 128 {
		t.Errorf("largest: got %d, want 128", got)
	}
}

func TestTableMarksChangedOptions(t *testing.T) {
	s, err := Default(Spec{Model: ModelSceneNet})
	if err != nil {
		t.Fatal(err)
	}
	s.Data, s.LR, s.BatchSize, s.Name = "miniplaces", 0.05, 128, "x"
	for _, width := range []int{0, 80, 120, 20} {
		text := s.Table(width, nil)
		t.Logf("width %d\n%s", width, text)
		for _, want := range []string{"* batch-size", "* lr ", "0.05", "(0.1)", "(64)", "data", "miniplaces"} {
			if !strings.Contains(text, want) {
				t.Errorf("width %d: no %q in\n%s", width, want, text)
			}
		}
		if got := strings.Count(text, "*"); got != 3 {
			t.Errorf("width %d: %d marks, want 2 and their explanation", width, got)
		}
		for line := range strings.SplitSeq(text, "\n") {
			if width >= 80 && len(line) > width {
				t.Errorf("width %d: line of %d: %q", width, len(line), line)
			}
		}
	}
}

func TestDryRun(t *testing.T) {
	s, err := Default(Spec{Model: ModelSimpleNet})
	if err != nil {
		t.Fatal(err)
	}
	text := s.DryRun(DryRunInfo{
		TrainImages: 100000, ValImages: 10000, StepsPerEpoch: 390, Parameters: 365028,
		Layers:   []LayerInfo{{"features.0", "convolution", []int{128, 64, 64, 64}, 9472, 4_932_000_000, false}, {"fc", "linear", []int{128, 100}, 51300, 6_553_600, true}},
		Memory:   []MemoryEstimate{{"weights", 4 * 365028}, {"activations", 3 << 30}},
		Schedule: []SchedulePoint{{1, 0, 0, 128}, {60, 23399, 1e-8, 128}},
	}, nil, 80)
	t.Log("\n" + text)
	for _, want := range []string{"128x64x64x64", "convolution", "linear, frozen", "4,932 M", "4,939 M", "365,028", "3.00 GiB", "23,399", "1e-08", "100,000 training images"} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
}

func TestDryRunShowsHeldOutImagesAndReplays(t *testing.T) {
	s, err := Default(Spec{Adversarial: AdversarialFree})
	if err != nil {
		t.Fatal(err)
	}
	text := s.DryRun(DryRunInfo{TrainImages: 99500, HeldOut: 500, ValImages: 10000, StepsPerEpoch: 389, Schedule: []SchedulePoint{{1, 0, 0, 128}}}, nil, 80)
	if want := "of 389 steps with 8 updates each; 99,500 training images, 500 held out and attacked after each epoch, 10,000 validation images\n"; !strings.Contains(text, want) {
		t.Errorf("no %q in\n%s", want, text)
	}
}

func TestEarlyStopMessage(t *testing.T) {
	s := Spec{Epochs: 60, EarlyStop: 3}
	if got, want := s.EarlyStopMessage(8, 5), "stopped early after epoch 8 of 60: no improvement since epoch 5 (--early-stop 3)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := s.EarlyStopMessage(60, 5); got != "" {
		t.Errorf("completed run: got %q, want no message", got)
	}
}

func TestRunNamesSortByTime(t *testing.T) {
	s := Spec{Model: ModelSceneNet}
	early, late := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), time.Date(2026, 1, 2, 13, 4, 5, 0, time.UTC)
	if got, want := s.RunName(early), "20260102-030405-scenenet"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got, want := s.RunName(early.In(time.FixedZone("", 9*3600))), s.RunName(early); got != want {
		t.Errorf("in another time zone the name is %s, want %s", got, want)
	}
	s.Name = "a"
	if got := s.RunName(late); got <= (Spec{Name: "z"}).RunName(early) {
		t.Errorf("a later run's name %s sorts before an earlier one's", got)
	}
}

func ExampleParseSizes() {
	sizes, _ := ParseSizes("96:0-15,128:16-")
	fmt.Println(sizes.At(0), sizes.At(16))
	// Output: 96 128
}

// A run must resume and verify with the kernels that it started with, because they round
// differently.
func TestLegacyRunKeepsLibraryLayers(t *testing.T) {
	const earlier = "model: simplevit\n"
	now, err := Resolve(File("job.yaml", []byte(earlier)))
	if err != nil {
		t.Fatal(err)
	}
	written, err := now.YAML()
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{earlier: LayersLibrary, string(written): LayersFused} {
		if s, err := Resolve(RunFile("job.yaml", []byte(text))); err != nil || s.Layers != want {
			t.Errorf("layers are %q, want %s: %v\n%s", s.Layers, want, err, text)
		}
	}
	var s Spec
	if err := s.UnmarshalJSON([]byte(`{"model":"simplevit"}`)); err != nil || s.Layers != LayersLibrary {
		t.Errorf("a cluster's earlier job has layers %q: %v", s.Layers, err)
	}
}
