package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"mp/internal/shell"
)

const (
	// trainedPixels is the work of one training: five epochs of the digits.
	trainedPixels = 5 * maxTrainImages * digitSize * digitSize
	// maxEpochs limits the validations and checkpoints of a small dataset.
	maxEpochs = 40
	// minBatches of batchSize images leave the time to kill a worker.
	minBatches = 20
	batchSize  = 64
	// gpuEpochFactor lengthens a job on GPUs, which would otherwise end before a worker can be killed.
	gpuEpochFactor = 4
)

// walkthrough is the demo's sequence of commands.
type walkthrough struct {
	*session
	images  sample
	epochs  int // 0: as many as fit the time
	devices devices
	cluster *cluster
}

func (s *walkthrough) runSteps(ctx context.Context) (err error) {
	if s.devices, err = findDevices(ctx, s.session); err != nil {
		return err
	}
	batches := (s.images.train + batchSize - 1) / batchSize
	if least := (minBatches + batches - 1) / batches; s.epochs > 0 && s.epochs < least {
		return fmt.Errorf("the job would end before a worker can be killed: with these images, EPOCHS must be at least %d", least)
	}

	// Single threads and a long timeout tolerate a busy machine.
	s.export("MP_THREADS=1", "MP_FAIL_AFTER=10s", "MP_HTTP=none", "MP_CACHE=cache")
	if s.epochs == 0 {
		s.epochs = s.chooseEpochs()
	}

	if s.cluster, err = newCluster(s.session, s.devices); err != nil {
		return err
	}
	defer s.cluster.close()

	for _, step := range []func(context.Context) error{s.trainNormally, s.submitRobustJob, s.surviveKill, s.compareWeights, s.attackOnCluster} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s *walkthrough) chooseEpochs() int {
	epochs := min(maxEpochs, trainedPixels/(s.images.train*s.images.size*s.images.size))
	if len(s.devices.gpus) > 0 {
		return epochs * gpuEpochFactor
	}
	return epochs
}

// eps returns the customary perturbation for such images.
func (s *walkthrough) eps() string {
	if s.images.isBlackAndWhite {
		return "0.15"
	}
	return "8/255"
}

// trainingFlags returns the options that both networks share.
func (s *walkthrough) trainingFlags() shell.Flags {
	var f shell.Flags
	f.Add("model", "resnet8")
	f.Add("epochs", s.epochs)
	f.Add("augment", "none")
	f.Add("shards", 2)
	return f
}

func (s *walkthrough) trainNormally(ctx context.Context) error {
	s.screen.printHeading("1. Train normally, and attack: each pixel may change by " + s.eps() + " of its range.")
	return s.runAll(ctx,
		command{line: shell.Command("mp train images --name normal {...} {...}", s.trainingFlags(), s.devices.localFlags())},
		command{line: shell.Command("mp attack normal --attack fast --eps {} --weights last {...}", s.eps(), s.devices.localFlags())},
		command{line: "mp runs table normal", shown: isTableRow},
	)
}

func (s *walkthrough) submitRobustJob(ctx context.Context) error {
	s.screen.printHeading("2. Train adversarially, on a cluster with two workers.")
	if err := s.cluster.start(); err != nil {
		return err
	}
	return s.runAll(ctx, command{line: shell.Command(
		"mp submit images --name robust {...} --adversarial pgd --adv-eps {} --adv-steps 4 --adv-warmup 1 --adv-watch-images 0",
		s.trainingFlags(), s.eps())})
}

func (s *walkthrough) surviveKill(ctx context.Context) error {
	s.screen.printHeading("3. Kill a worker in mid-training, and start another.")
	watch, err := s.start(command{line: "mp watch robust", shown: isRecoveryEvent})
	if err != nil {
		return err
	}
	if err := s.cluster.replaceWorker(ctx); err != nil {
		return err
	}
	return watch.wait(ctx)
}

// compareWeights repeats the job without a cluster or a fault. It compares the last checkpoints, since the best may precede the kill.
func (s *walkthrough) compareWeights(ctx context.Context) error {
	job, err := s.cluster.showJob(ctx)
	if err != nil {
		return err
	}

	s.screen.printHeading("Without a cluster or a fault, the job must give the same weights, bit for bit.")
	err = s.runAll(ctx,
		command{line: "mp jobs fetch robust"},
		command{line: "mp train images --job runs/*-robust/job.yaml --name alone " + s.devices.localFlags().String()},
	)
	if err != nil {
		return err
	}

	files := fmt.Sprintf("runs/*-{robust,alone}/*/update-*%d/model.safetensors", job.GetJob().GetUpdates())
	sums, err := s.start(command{line: "sha256sum " + files + " | cut -c -64", shown: func(string) bool { return true }})
	if err != nil {
		return err
	}
	if err := sums.wait(ctx); err != nil {
		return err
	}
	return checkHashes(sums.output.lines)
}

func checkHashes(hashes []string) error {
	if len(hashes) != 2 {
		return fmt.Errorf("got %d hashes, want 2", len(hashes))
	}
	if hashes[0] != hashes[1] {
		return errors.New("the weights differ, which is a bug of mp: please report it with this output and that of `mp doctor`")
	}
	return nil
}

func (s *walkthrough) attackOnCluster(ctx context.Context) error {
	s.screen.printHeading("4. Attack the robust network on the cluster (MP_COORDINATOR), and compare.")
	attack := shell.Command("mp attack robust --attack fast --eps {} --weights last", s.eps())
	if err := s.runAll(ctx, command{line: attack}); err != nil {
		return err
	}
	if err := s.cluster.stop(ctx); err != nil {
		return err
	}

	err := s.runAll(ctx,
		command{line: shell.Command("mp report normal robust --weights last --out report {...}", s.devices.localFlags())},
		command{line: "mp runs table normal robust", shown: isTableRow},
	)
	if err != nil {
		return err
	}
	s.screen.printComment(fmt.Sprintf("Top-1 accuracy in %% on %d validation images, before and under the attack.", s.images.val))
	if isImbalanced := s.images.largestValClass*s.images.classes > s.images.val*3/2; isImbalanced {
		s.screen.printComment(fmt.Sprintf("The classes are imbalanced: always predicting the largest would give %.2f in both columns.",
			100*float64(s.images.largestValClass)/float64(s.images.val)))
	}
	s.screen.printLine("Report: " + filepath.Join(s.dir, "report", "report.html"))
	return nil
}
