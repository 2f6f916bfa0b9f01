package gpureport

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	"mp/app/localcluster"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/result"
)

// jobPhases is the number of the job's kinds of steps: natural in the first epoch, then adversarial.
const jobPhases = 2

// training is a finished job.
type training struct {
	sha256, optimizerSHA256 string
	directory               string // of the run; empty for a cluster's
	runLog
}

// runLog is what the checks read from a run's events.
type runLog struct {
	spec       job.Spec
	messages   []metrics.Message
	isComplete bool // it has the state after the last update
}

func readRunLog(dir string) (runLog, error) {
	var log runLog
	updates := -1
	events, _ := run.Events(dir) // lost lines can only make a check fail
	for e := range events {
		if e.Message != nil {
			log.messages = append(log.messages, *e.Message)
		}
		if e.State != nil && e.State.Update == updates {
			log.isComplete = true
		}
		if e.Start == nil {
			continue
		}
		updates = e.Start.Updates
		if err := json.Unmarshal(e.Start.Job, &log.spec); err != nil {
			return log, fmt.Errorf("decode the run's job: %w", err)
		}
	}
	return log, nil
}

// selectMessages returns the messages that have one of the topics.
func (l runLog) selectMessages(topics ...string) []metrics.Message {
	return slices.DeleteFunc(slices.Clone(l.messages), func(m metrics.Message) bool { return !slices.Contains(topics, m.Topic) })
}

// checkNoFallback returns an error if a worker gave up an optimization, or found a fault in the GPU's results.
func (l runLog) checkNoFallback() error {
	found := l.selectMessages(metrics.TopicFallback, metrics.TopicEager, metrics.TopicRounding, metrics.TopicGPUCheck)
	for _, m := range found {
		if m.Warning || m.Topic == metrics.TopicEager {
			return fmt.Errorf("the job reported: %s", m.Text)
		}
	}
	return nil
}

// checkSameResult returns an error unless t has the weights and optimizer state of reference. what describes t.
func (t training) checkSameResult(reference training, what string) error {
	if t.sha256 != "" && t.sha256 == reference.sha256 && t.optimizerSHA256 == reference.optimizerSHA256 {
		return nil
	}
	return fmt.Errorf("%s gave the weights %.12s and optimizer state %.12s, but one worker %.12s and %.12s",
		what, t.sha256, t.optimizerSHA256, reference.sha256, reference.optimizerSHA256)
}

// runTrain runs mp train with one worker, on the first device unless args have --cpu.
func (s *session) runTrain(ctx context.Context, data string, args ...string) (localcluster.Result, error) {
	var result localcluster.Result
	runs, err := perm.MkdirTemp(s.dir, "runs-")
	if err != nil {
		return result, err
	}

	device := []string{"--gpus", s.devices.Names[0]}
	if s.isCPU() || slices.Contains(args, "--cpu") {
		device = []string{"--cpu", "--workers", "1"}
	}
	common := []string{"train", data, "--runs", runs, "--threads", "1", "--fail-after", failAfter.String(), "--http", "none", "--pictures=false"}

	err = s.runMP(ctx, &result, slices.Concat(common, device, args)...)
	if err != nil || result.Faults > 0 {
		s.quoteLogs(runs, "*/"+rundir.WorkersFolder+"/*.log")
	}
	if err == nil && result.Faults > 0 {
		return result, fmt.Errorf("the worker failed %d times, and was restarted", result.Faults)
	}
	return result, err
}

// trainAlone trains the shared job in the GPU's default precision.
func (s *session) trainAlone(ctx context.Context, args ...string) (training, error) {
	w := s.workload
	options := []string{
		"--model", w.model, "--image-size", strconv.Itoa(w.size), "--batch-size", strconv.Itoa(w.batch), "--epochs", strconv.Itoa(w.epochs),
		"--recipe", job.RecipeBest, "--shards", "2", "--print-freq", "100",
		"--adversarial", job.AdversarialPGD, "--adv-steps", "2", "--adv-step-size", "4/255", "--adv-eps", "8/255", "--adv-start", "1", "--adv-watch-images", "0",
	}
	result, err := s.runTrain(ctx, s.imagesDir(), append(options, args...)...)
	if err != nil {
		return training{}, err
	}
	log, err := readRunLog(result.Directory)
	return training{sha256: result.SHA256, optimizerSHA256: result.OptimizerSHA256, directory: result.Directory, runLog: log}, err
}

// trainReference returns the result of the shared job with default settings, which it trains once.
func (s *session) trainReference(ctx context.Context) (training, error) {
	return s.reference.get(func() (training, error) {
		t, err := s.trainAlone(ctx)
		if err != nil {
			return t, fmt.Errorf("train on one worker, as logged under %s: %w", s.name, err)
		}
		return t, nil
	})
}

// checkVerify checks that mp verify replays the whole shared job.
func (s *session) checkVerify(ctx context.Context) (string, error) {
	reference, err := s.trainReference(ctx)
	if err != nil {
		return "", err
	}
	workers := []string{"--gpus", s.devices.Names[0]}
	if s.isCPU() {
		workers = []string{"--workers", "1"}
	}

	var verified result.VerifyResult
	if err := s.runMP(ctx, &verified, append([]string{"verify", reference.directory, "--all"}, workers...)...); err != nil {
		return "", err
	}
	if len(verified.Unchecked) > 0 {
		return "", fmt.Errorf("mp verify could not check %s", verified.Unchecked[0])
	}
	return fmt.Sprintf("a replay of %d of the run's %d updates is bit-identical", verified.Updates, verified.Recorded), nil
}

// checkGraphs checks that training replays a CUDA graph in each phase, and gets the weights of eager execution.
func (s *session) checkGraphs(ctx context.Context) (string, error) {
	if s.isCPU() {
		return "", skipReason("a CPU has no CUDA graphs")
	}
	captured, err := s.trainReference(ctx)
	if err != nil {
		return "", err
	}
	if err := captured.checkNoFallback(); err != nil {
		return "", err
	}
	if graphs := len(captured.selectMessages(metrics.TopicReplay)); graphs != jobPhases {
		return "", fmt.Errorf("the job replayed %d CUDA graphs, but needs one for natural and one for adversarial steps", graphs)
	}

	eager, err := s.trainAlone(ctx, "--cuda-graphs=false")
	if err != nil {
		return "", err
	}
	if err := eager.checkSameResult(captured, "eager execution"); err != nil {
		return "", err
	}
	return fmt.Sprintf("natural and PGD training in %s keep their CUDA graphs, and give the weights of eager execution, %.12s",
		captured.spec.Precision, captured.sha256), nil
}
