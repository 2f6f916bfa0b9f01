package sequences

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"

	"mp/app/localcluster"
)

// oracle provides the model, the datasets and the reference results of mp train. All sequences
// share it. It is safe for concurrent use.
type oracle struct {
	dir             string
	withoutLibtorch []string // see stubLibtorch
	results         sync.Map // oracleKey: func() (localcluster.Result, error)
	verified        sync.Map // the runs that passed mp verify, by describeReplay
}

type oracleKey struct {
	options options
	gpu     bool
}

// modelFile is an exported model with two convolutions. The smallest built-in model is ten times
// slower on the simulated GPU.
const modelFile = "net.safetensors"

// newOracle extracts the model and generates the datasets. They have equal sizes, so that they
// differ only in content.
func newOracle(dir string) (*oracle, error) {
	const archive = "../../cmd/testdata/released/941b02d/files.tar.gz"
	if out, err := exec.Command("tar", "-xzf", archive, "-C", dir, modelFile).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("extract %s: %w\n%s", modelFile, err, out)
	}
	stubs, err := stubLibtorch(dir)
	if err != nil {
		return nil, err
	}
	o := &oracle{dir: dir, withoutLibtorch: stubs}
	for i, name := range datasets {
		synth := runUnlogged("data", "synth", o.dataset(name), "--classes=3", "--train-images=12", "--val-images=3", fmt.Sprint("--seed=", i+1))
		if err := errors.Join(synth.expectSuccess(), runUnlogged("data", "pack", o.dataset(name)).expectSuccess()); err != nil {
			return nil, err
		}
	}
	return o, nil
}

func (o *oracle) dataset(name string) string { return filepath.Join(o.dir, name) }

// settings lists the job options of a run that starts from scratch, without the dataset. None is left to the coordinator or the machine.
func (o *oracle) settings(opts options, gpu bool) [][2]string {
	model := filepath.Join(o.dir, modelFile)
	if opts.length == endlessRun { // with AdamW, its checkpoints are just too large to save all
		model = "resnet20"
	}
	all := [][2]string{
		{"model", model}, {"image-size", "16"}, {"batch-size", "4"}, {"epochs", fmt.Sprint(opts.length.epochs())}, {"warmup", "0"},
		{"shards", "2"}, {"threads", "1"}, {"precision", "fp32"}, {"channels-last", "true"}, {"pictures", "false"},
	}
	switch opts.length {
	case longRun:
		all = append(all, [2]string{"checkpoint-interval", "1ms"})
	case endlessRun:
		all = append(all, [][2]string{{"optimizer", "adamw"}, {"lr", "0.0001"}, {"print-freq", "1"}}...)
	}
	if !gpu {
		all = append(all, [2]string{"device", "cpu"})
	}
	if opts.earlyBest { // Neither the accuracy nor the loss may improve.
		all = append(all, [][2]string{{"lr", "1e-12"}, {"schedule", "constant"}, {"ema", "0"}, {"freeze-stats", "true"}, {"best-metric", "top1"}}...)
	}
	if opts.keepsEpochs {
		all = append(all, [2]string{"keep-checkpoints", "50"})
	}
	if opts.sumBits != 0 {
		all = append(all, [2]string{"sum-bits", fmt.Sprint(opts.sumBits)})
	}
	if opts.scaleBatch { // the batch size is set, but scaling the learning rate twice would change the weights
		all = append(all, [2]string{"scale-batch", "2"})
	}
	if opts.advAhead {
		all = append(all, [][2]string{{"adversarial", "pgd"}, {"adv-steps", "2"}, {"adv-ahead", "true"}, {"adv-watch-images", "0"}}...)
	} else if opts.adversarial {
		all = append(all, [2]string{"adversarial", "nfgsm"}, [2]string{"adv-watch-images", "0"})
	}
	return all
}

// flags returns settings as command line flags.
func (o *oracle) flags(opts options, gpu bool) (flags []string) {
	for _, s := range o.settings(opts, gpu) {
		flags = append(flags, "--"+s[0]+"="+s[1])
	}
	return flags
}

// result returns the result of a local run without faults, training it on first use. gpuEnv is as
// in shell.
func (o *oracle) result(opts options, gpuEnv []string) (localcluster.Result, error) {
	type trainOnce = func() (localcluster.Result, error)
	train := sync.OnceValues(func() (localcluster.Result, error) { return o.train(opts, gpuEnv) })
	once, _ := o.results.LoadOrStore(oracleKey{opts, gpuEnv != nil}, train)
	return once.(trainOnce)()
}

func (o *oracle) train(opts options, gpuEnv []string) (result localcluster.Result, err error) {
	dir, err := os.MkdirTemp(o.dir, "run")
	if err != nil {
		return result, err
	}
	args := slices.Concat([]string{o.dataset(opts.dataset), "--runs", dir}, o.flags(opts, gpuEnv != nil))
	if opts.extensions > 0 {
		shorter := opts
		shorter.extensions--
		if err := o.copyRun(shorter, gpuEnv, dir); err != nil {
			return result, err
		}
		args = []string{"--resume", dir, fmt.Sprint("--epochs=", opts.epochs())}
	}
	return (&shell{gpuEnv: gpuEnv}).train(args...)
}

// copyRun copies the directory of a reference run.
func (o *oracle) copyRun(opts options, gpuEnv []string, to string) error {
	result, err := o.result(opts, gpuEnv)
	if err != nil {
		return err
	}
	return os.CopyFS(to, os.DirFS(result.Directory))
}

// train runs mp train with one worker.
func (s *shell) train(args ...string) (result localcluster.Result, err error) {
	err = s.runOnDevice(s.trainArgs(args...)...).decode(&result)
	return result, err
}

func (s *shell) oneWorkerFlag() string {
	if s.gpuEnv != nil {
		return "--gpus=0"
	}
	return "--workers=1"
}

func (s *shell) trainArgs(args ...string) []string {
	return slices.Concat([]string{"train"}, args, []string{s.oneWorkerFlag(), "--http=none", "--json"})
}
