package sequences

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"

	"mp/localcluster"
)

// oracle has the network, the datasets, and the results of mp train on them. All sequences share it. Safe for concurrent use.
type oracle struct {
	dir     string
	results sync.Map // oracleKey: func() (localcluster.Result, error)
}

type oracleKey struct {
	options options
	gpu     bool
}

// network is an exported network of two convolutions. The smallest built-in one is ten times slower on the simulated GPU.
const network = "net.safetensors"

// newOracle extracts the network and generates the datasets. They have equal sizes, so that only their content tells them apart.
func newOracle(dir string) (*oracle, error) {
	if out, err := exec.Command("tar", "-xzf", "../../cmd/testdata/released/941b02d/files.tar.gz", "-C", dir, network).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("extract %s: %w\n%s", network, err, out)
	}
	o := &oracle{dir: dir}
	for i, name := range datasets {
		synth := query("data", "synth", o.dataset(name), "--classes=3", "--train-images=12", "--val-images=3", fmt.Sprint("--seed=", i+1))
		if err := errors.Join(synth.succeeded(), query("data", "pack", o.dataset(name)).succeeded()); err != nil {
			return nil, err
		}
	}
	return o, nil
}

func (o *oracle) dataset(name string) string { return filepath.Join(o.dir, name) }

// settings lists the job options of a run that starts from scratch, without the dataset. None is left to the coordinator or the machine.
func (o *oracle) settings(opts options, gpu bool) [][2]string {
	all := [][2]string{
		{"model", filepath.Join(o.dir, network)}, {"image-size", "16"}, {"batch-size", "4"}, {"epochs", fmt.Sprint(baseEpochs)}, {"warmup", "0"},
		{"shards", "2"}, {"threads", "1"}, {"precision", "fp32"}, {"channels-last", "true"}, {"pictures", "false"},
	}
	if !gpu {
		all = append(all, [2]string{"device", "cpu"})
	}
	if opts.adversarial {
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

// result returns that of an undisturbed local run, which is trained once. gpuEnv is that of a shell.
func (o *oracle) result(opts options, gpuEnv []string) (localcluster.Result, error) {
	type trainOnce = func() (localcluster.Result, error)
	once, _ := o.results.LoadOrStore(oracleKey{opts, gpuEnv != nil}, sync.OnceValues(func() (localcluster.Result, error) { return o.train(opts, gpuEnv) }))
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

// copyRun copies the directory of an undisturbed local run.
func (o *oracle) copyRun(opts options, gpuEnv []string, to string) error {
	result, err := o.result(opts, gpuEnv)
	if err != nil {
		return err
	}
	return os.CopyFS(to, os.DirFS(result.Directory))
}

// train runs mp train with one worker.
func (s *shell) train(args ...string) (result localcluster.Result, err error) {
	err = s.compute(slices.Concat([]string{"train"}, args, []string{s.oneWorkerFlag(), "--http=none", "--json"})...).decode(&result)
	return result, err
}

func (s *shell) oneWorkerFlag() string {
	if s.gpuEnv != nil {
		return "--gpus=0"
	}
	return "--workers=1"
}
