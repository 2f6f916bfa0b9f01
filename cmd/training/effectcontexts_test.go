package training

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"mp/app/launch"
	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/data/datatest"
	"mp/internal/rundir"
	"mp/model/hub"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/cmdtest"
)

// optionContext is a command line to which options are added. DIR stands for the folder of its files.
type optionContext struct {
	name, line  string
	earlier     string // the command line of the run in DIR/run, whose options line must keep
	focus       string // the groups of options that the short test tries; empty: all
	isSubmitted bool
	selections  map[string][2]int // the numbers of training and validation images with more flags
}

func listContexts() []optionContext {
	const (
		data   = "dataset validation"
		wang   = "DIR/folders --recipe wang2023 --model wrn-10-1 --extra-fraction 0"
		pgd    = "DIR/folders --model resnet8 --epochs 8 --adversarial pgd --adv-steps 1 --adv-eps 4/255 --lr 0.5 --seed 7 --val-split 20%"
		method = " --training-method DIR/targets.json"
		fold   = "DIR/tables --labels fold1.csv --split-column split --label-column label --image-column image --recipe best"
	)
	folds := map[string][2]int{"": {32, 8}, "--labels fold0.csv": {36, 4}, "--labels fold2.csv": {28, 12}, "--split-column holdout": {30, 10}}
	heldOut := map[string][2]int{"--val-split 25%": {30, 10}, "--val-data DIR/other": {40, 6}}
	return []optionContext{
		{name: "defaults", line: "DIR/folders", selections: heldOut},
		{name: "published recipe", line: wang},
		{name: "recipe with a method", line: wang + " --adversarial none" + method},
		{name: "fine-tuning", focus: "update start", line: "DIR/folders --recipe finetune --init DIR/simplenet.safetensors"},
		{name: "train and test folders", focus: data, line: "DIR/tested --recipe robust", selections: heldOut},
		{name: "train and val folders", focus: data, line: "DIR/validated --recipe course", selections: map[string][2]int{"": {40, 8}, "--val-data none": {36, 4}}},
		{name: "tables of folds", focus: data, line: fold, selections: folds},
		{name: "packs", focus: data, line: "DIR/packs --recipe fast"},
		{name: "repeated run", focus: "run length start machine", earlier: pgd, line: "--job DIR/run/job.yaml"},
		{name: "resumed run", focus: data + " length start adversarial training", earlier: pgd, line: "--resume DIR/run", selections: heldOut},
		{name: "resumed checkpoint", earlier: pgd, line: "DIR/folders --resume DIR/run/checkpoints/update-00000001"},
		{name: "resumed by a job file", focus: data, earlier: fold + method, line: "--job DIR/resume.yaml", selections: folds},
		{name: "submitted", focus: data + " machine length", isSubmitted: true, line: "DIR/tested --recipe rice2020", selections: heldOut},
		{name: "submitted without data", isSubmitted: true, line: "--recipe robust32" + method},
		{name: "submitted checkpoint", focus: data, isSubmitted: true, earlier: fold, line: "--resume DIR/moved", selections: folds},
	}
}

func expand(text, dir string) []string {
	words := strings.Fields(text)
	for i := range words {
		words[i] = strings.Replace(words[i], "DIR", dir, 1)
	}
	return words
}

// experiment is a context whose files exist.
type experiment struct {
	optionContext
	dir  string
	args []string
	base outcome // without further options
}

// outcome is the result of preparing a job.
type outcome struct {
	launch.Plan
	err      error
	messages []string
	images   string // the hashes of the packs
	sizes    [2]int // of the training and validation splits
}

func newExperiment(t *testing.T, c optionContext) *experiment {
	x := &experiment{optionContext: c, dir: t.TempDir()}
	x.args = expand(c.line, x.dir)
	x.writeFiles(t)
	var earlier outcome
	if c.earlier != "" {
		earlier = x.writeRun(t)
	}
	if x.base = x.prepare(t, nil, x.args); x.base.err != nil {
		t.Fatal(x.base.err)
	}
	if changes := earlier.Spec.Changes(x.base.Spec); c.earlier != "" && changes != nil {
		t.Fatalf("without any option, the earlier job changes: %q", changes)
	}
	if c.earlier != "" && earlier.images != x.base.images {
		t.Fatal("without any option, the earlier job gets other images")
	}
	return x
}

func (x *experiment) hasFixedRecipe() bool {
	return x.earlier != "" || slices.Contains(x.args, "--recipe")
}

// Training methods that do and do not read s.targets.
const (
	targetsMethod = `{"version":1,"name":"m","constants":[],"values":[["mp.images",0],["mp.net","%0","train",null],["mp.targets"],` +
		`["mul.Tensor","%1","%2"],["sum.dim_IntList","%3",[1],false],["mp.result","%4","%1",[]]]}`
	plainMethod = `{"version":1,"name":"m","constants":[],"values":[["mp.images",0],["mp.net","%0","train",null],` +
		`["sum.dim_IntList","%1",[1],false],["mp.result","%2","%1",[]]]}`
)

// writeFiles writes the same 40 training images in several layouts, and the other inputs of jobs.
func (x *experiment) writeFiles(t *testing.T) {
	class := func(i int) string { return []string{"cat", "dog"}[i%2] }
	file := func(i int) string { return fmt.Sprintf("%c%02d.jpg", "ab"[i/2%2], i) }
	for pattern, span := range map[string][2]int{
		"folders/CLASS": {0, 40}, "tested/train/CLASS": {0, 40}, "validated/train/CLASS": {0, 40}, "tables/images": {0, 40},
		"tested/test/CLASS": {40, 54}, "validated/val/CLASS": {40, 48}, "other/CLASS": {60, 66},
	} {
		folder, _, _ := strings.Cut(pattern, "/")
		isUsed := folder == "other" || folder == "folders" || strings.Contains(x.line+x.earlier, "DIR/"+folder)
		for i := span[0]; i < span[1] && isUsed; i++ {
			name := filepath.Join(strings.Replace(pattern, "CLASS", class(i), 1), file(i))
			datatest.WriteFile(t, x.dir, name, datatest.EncodeJPEG(t, cmdtest.Noise(uint64(i))))
		}
	}
	split := map[bool]string{false: "train", true: "val"}
	for fold, val := range [][2]int{{0, 4}, {4, 12}, {12, 24}} {
		text := []byte("image,label,split,kind,twin,holdout,patient\n")
		for i := range 40 {
			text = fmt.Appendf(text, "%s,%s,%s,%c,%s,%s,p%d\n", file(i), class(i), split[val[0] <= i && i < val[1]], "xy"[i/2%2], file(39-i), split[i >= 30], i/2)
		}
		datatest.WriteFile(t, x.dir, fmt.Sprintf("tables/fold%d.csv", fold), text)
	}
	for name, text := range map[string]string{
		"targets.json": targetsMethod, "targets2.json": targetsMethod, "plain.json": plainMethod, "resume.yaml": fmt.Sprintf("resume: %q\n", x.dir+"/run"),
	} {
		datatest.WriteFile(t, x.dir, name, []byte(text))
	}
	cmdtest.UntrainedNetwork(t, x.dir, "simplenet", 2)
	if strings.Contains(x.line, "DIR/packs") {
		cmdtest.RunData(t, 0, expand("pack DIR/folders --out DIR/packs", x.dir)...)
	}
}

// writeRun writes the earlier run as it is after one epoch, with a placeholder for its weights. DIR/moved is a copy
// of its checkpoint.
func (x *experiment) writeRun(t *testing.T) outcome {
	earlier, dir := x.prepare(t, nil, expand(x.earlier, x.dir)), filepath.Join(x.dir, "run")
	folder := filepath.Join(dir, "checkpoints")
	text, err := json.Marshal(earlier.Spec)
	if err := errors.Join(earlier.err, err, os.MkdirAll(folder, 0o755), server.WriteJob(dir, earlier.Spec)); err != nil {
		t.Fatal(err)
	}
	saved, err := checkpoint.Write(folder, "update-00000001", &checkpoint.State{
		Model: []checkpoint.Tensor{checkpoint.FromFloat32s("a", []int64{1}, []float32{1})},
		Meta:  checkpoint.Meta{Arch: earlier.Spec.Model, Epoch: 1, Step: 1, Job: text},
	})
	if err := errors.Join(err, checkpoint.SetLatest(folder, "update-00000001"), os.CopyFS(filepath.Join(x.dir, "moved"), os.DirFS(saved))); err != nil {
		t.Fatal(err)
	}
	start := metrics.Event{Kind: metrics.KindStart, Start: &metrics.Start{TrainSHA256: earlier.DataID.TrainSha256, ValSHA256: earlier.DataID.ValSha256}}
	if text, err = json.Marshal(start); err != nil {
		t.Fatal(err)
	}
	datatest.WriteFile(t, dir, rundir.EventsFile, append(text, '\n'))
	return earlier
}

// prepareWith prepares the context's job with values of one option, by their source.
func (x *experiment) prepareWith(t *testing.T, option string, values map[string]string) outcome {
	args := slices.Clone(x.args)
	if i := slices.Index(args, "--"+option); i >= 0 { // the warning about a repeated flag would name the option
		args = slices.Delete(args, i, i+2)
	}
	if value, ok := values["flag"]; ok {
		args = append(args, "--"+option+"="+value)
	}
	if value, ok := values["job file"]; ok {
		datatest.WriteFile(t, x.dir, "option.yaml", fmt.Appendf(nil, "%s: %q\n", option, value))
		args = append(args, "--job", filepath.Join(x.dir, "option.yaml"))
	}
	return x.prepare(t, map[string]string{cli.EnvVarName(option): values["variable"]}, args)
}

// prepare plans a job as `mp train --dry-run` or `mp submit` does, on a fixed machine and without the hub.
func (x *experiment) prepare(t *testing.T, variables map[string]string, args []string) (got outcome) {
	var output strings.Builder
	e := cli.NewEnv(&output, &output, func(name string) (string, bool) { v, ok := variables[name]; return v, ok })
	c := &cobra.Command{}
	flags := addJobFlags(c)
	e.ApplyFlagRules(c)
	if err := errors.Join(c.ParseFlags(args), e.ApplyEnvVars(c)); err != nil {
		t.Fatal(err)
	}
	request, err := flags.buildRequest(e, c.Flags().Args())
	if err != nil {
		return outcome{err: err}
	}
	if x.isSubmitted {
		request.Cluster = &launch.Cluster{}
	} else {
		request.Local = &launch.Local{DryRun: true, AllReduce: "auto", Runs: x.dir}
	}
	host := e.LaunchHost()
	host.Machine = func() launch.Machine { return launch.Machine{Cores: 4, CPU: job.AMX, NoGPU: ops.ErrNoGPU} }
	host.FetchModel = func(_ context.Context, name string, _ int) (hub.Model, error) {
		return hub.Model{Path: filepath.Join(x.dir, "simplenet.safetensors"), Pinned: name + "@1"}, nil
	}
	got.Plan, got.err = launch.Prepare(t.Context(), host, request)
	defer got.Data.Close()
	got.messages = append(strings.Split(output.String(), "\n"), got.Notes...)
	if got.Data.Train != nil {
		got.images, got.sizes = fmt.Sprint(launch.DatasetHashes(got.DataID)), [2]int{got.Data.Train.Len(), got.Data.Val.Len()}
	}
	return got
}
