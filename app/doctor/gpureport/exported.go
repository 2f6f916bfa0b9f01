package gpureport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"mp/run/job"
	"mp/run/metrics"
)

// pythonModule is the part of mp_trainer that these checks run.
const pythonModule = "_gpureport"

// maxGradientError is the largest relative error of a parameter's gradient. The network is smooth, so float32 leaves about
// 1e-5, and a wrong kernel far more than this.
const maxGradientError = 1e-3

// callPython runs a function of pythonModule, and decodes what it returns into result.
func (s *session) callPython(ctx context.Context, result any, function string, args ...string) error {
	out := filepath.Join(s.dir, function+".json")
	packages := []string{"torch", "numpy", "safetensors"}
	if err := s.RunPython(ctx, packages, pythonModule, append([]string{out, function}, args...)...); err != nil {
		return err
	}
	text, err := os.ReadFile(out)
	if err != nil {
		return err
	}
	fmt.Fprintf(&s.log, "%s in Python: %s\n", function, text)
	return json.Unmarshal(text, result)
}

// pyTorch describes the user's installation.
type pyTorch struct {
	Version string `json:"version"`
	HasCUDA bool   `json:"cuda"`
	HasTimm bool   `json:"timm"`
}

// findPyTorch returns a skipReason if PyTorch is missing.
func (s *session) findPyTorch(ctx context.Context) (pyTorch, error) {
	return s.pyTorch.get(func() (torch pyTorch, err error) {
		err = s.callPython(ctx, &torch, "describe")
		if errors.Is(err, job.ErrConfig) {
			return torch, skipReason(strings.TrimPrefix(err.Error(), job.ErrConfig.Error()+": "))
		}
		return torch, err
	})
}

// checkFamily trains one of timm's networks adversarially for a few steps. A warning of the job's GPU check fails it,
// because it shows either a wrong kernel or a false alarm.
func (s *session) checkFamily(ctx context.Context) (string, error) {
	if s.isCPU() {
		return "", skipReason("the GPU check needs a GPU")
	}
	torch, err := s.findPyTorch(ctx)
	if err != nil {
		return "", err
	}
	if !torch.HasTimm {
		return "", skipReason("this needs timm: install it, or select a Python that has it with --python")
	}

	w := s.workload
	size := strconv.Itoa(w.familySize)
	var files struct{ Network string }
	if err := s.callPython(ctx, &files, "export_family", s.dir, s.part, size); err != nil {
		return "", err
	}
	const steps = 4 // the second is captured
	images := filepath.Join(s.dir, "images")
	if err := generateImages(ctx, images, steps*w.familyBatchSize, w.familyBatchSize); err != nil {
		return "", err
	}

	s.environ = []string{"XDG_CACHE_HOME=" + filepath.Join(s.dir, "cache")} // without the results of earlier GPU checks
	options := strings.Fields("--recipe best --epochs 1 --shards 1 --optimizer adamw --lr 1e-4 " +
		"--adversarial pgd --adv-steps 2 --adv-step-size 4/255 --adv-start 0 --adv-warmup 0 --adv-watch-images 0")
	trained, err := s.runTrain(ctx, images, append(options, "--model", files.Network, "--image-size", size, "--batch-size", strconv.Itoa(w.familyBatchSize))...)
	if err != nil {
		return "", err
	}
	log, err := readRunLog(trained.Directory)
	if err := errors.Join(err, log.checkNoFallback()); err != nil {
		return "", err
	}
	if len(log.selectMessages(metrics.TopicReplay)) == 0 {
		return "", errors.New("the job replayed no CUDA graph")
	}
	return fmt.Sprintf("PGD training in %s passes the GPU check, and keeps its CUDA graph", log.spec.Precision), nil
}

// checkExported trains an exported network for one update, and compares that with PyTorch's gradient on the CPU.
func (s *session) checkExported(ctx context.Context) (string, error) {
	torch, err := s.findPyTorch(ctx)
	if err != nil {
		return "", err
	}
	var files struct{ Network, Images string }
	if err := s.callPython(ctx, &files, "prepare", s.dir); err != nil {
		return "", err
	}

	// With these options, the only update subtracts the gradient of the mean loss over all training images.
	// The comparison with the CPU is skipped, because it would stop the job before PyTorch could judge it.
	options := strings.Fields("--recipe best --epochs 1 --batch-size 16 --shards 1 --precision fp32 --augment none --label-smoothing 0 " +
		"--optimizer sgd --lr 1 --schedule constant --warmup 0 --momentum 0 --nesterov=false --weight-decay 0 --clip-grad 0 --ema 0")
	trained, err := s.runTrain(ctx, files.Images, append(options, "--model", files.Network, "--skip-gpu-check")...)
	if err != nil {
		return "", err
	}

	var worst struct {
		Parameter string
		Error     float64
	}
	if err := s.callPython(ctx, &worst, "compare", filepath.Join(trained.Checkpoint, "model.safetensors")); err != nil {
		return "", err
	}
	if worst.Error > maxGradientError {
		return "", fmt.Errorf("the gradient of %s differs from PyTorch's by %.2g of its norm, more than %g", worst.Parameter, worst.Error, maxGradientError)
	}
	return fmt.Sprintf("an update of a network with pools, norms and attention matches PyTorch %s to %.0e", torch.Version, worst.Error), nil
}
