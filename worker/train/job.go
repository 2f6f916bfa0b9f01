package train

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"mp/attack"
	"mp/attack/method"
	"mp/attack/training"
	"mp/data"
	"mp/data/input"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/data/symmetry"
	"mp/internal/arithmetic"
	"mp/internal/sharding"
	"mp/model/optim"
	"mp/run/job"
)

// Job is a job.Spec resolved against its datasets. It is immutable except for SetShardChanges, has no tensors and is the same on all workers.
type Job struct {
	Spec     job.Spec
	Data     pack.Dataset
	Sizes    job.Sizes  // training image size by epoch
	Input    input.Spec // the model's input, at the validation size
	Sampler  *data.Sampler
	Schedule optim.Schedule
	HeldOut  []int32 // training images that are reserved for measuring robustness, ascending; may be nil

	shardChanges  sharding.Changes
	classWeights  []float32        // loss weight by class; nil if the loss is unweighted
	attackMethod  *training.Method // the training attack; nil in natural (non-adversarial) training
	pgdFallback   *training.Method // replaces attackMethod after catastrophic overfitting, with --adv-watch pgd
	heldOutAttack training.Config  // the norm and eps of the attack on the held-out images
	method        *method.Method   // of --training-method; may be nil
	hadAutoSize   bool             // submitted without its dataset, so the input format has not been printed yet
}

// newJob validates c.Spec and resolves it against the datasets.
func newJob(c Config) (*Job, error) {
	j := &Job{Spec: c.Spec.ForData(c.Data.Train.DatasetInfo()), Data: c.Data, hadAutoSize: c.Spec.HasAutoSize()}
	if err := j.Spec.Validate(); err != nil {
		return nil, err
	}
	j.Spec.ArithmeticRevision = arithmetic.Revision
	adaptToWorkersDataset(&j.Spec, c.Data)
	j.shardChanges = j.Spec.RecordedShardChanges()
	if t, v := len(c.Data.Train.Classes()), len(c.Data.Val.Classes()); t != v {
		return nil, fmt.Errorf("train: %s has %d classes and %s has %d; pack both from the same folder: %w",
			c.Data.Train.Path(), t, c.Data.Val.Path(), v, job.ErrConfig)
	}
	c.Data.Train.FolderNames() // cached now, so that later damage to the pack cannot rename classes
	var err error
	if j.Sizes, err = job.ParseSizes(j.Spec.ImageSize); err != nil {
		return nil, err
	}
	// Adopt the conversion with which the packs were built.
	packed, err := j.Spec.ForPack(c.Data.Train.Conversion().WithDefaults(c.Data.Val.Conversion()))
	if err != nil {
		return nil, err
	}
	if c.Data.Train.Conversion().IgnoresExif() != c.Data.Val.Conversion().IgnoresExif() {
		return nil, fmt.Errorf("train: %s and %s differ in --orientation; pack both with the same one: %w",
			c.Data.Train.Path(), c.Data.Val.Path(), job.ErrConfig)
	}
	j.Spec.Orientation = packed.Orientation
	j.Input = packed.Input()

	if j.HeldOut, err = selectHeldOut(j); err != nil {
		return nil, fmt.Errorf("--adv-watch-images: %w", err)
	}
	if j.Sampler, err = newSampler(j); err != nil {
		return nil, err
	}
	if j.classWeights, err = resolveClassWeights(j); err != nil {
		return nil, err
	}
	if j.Schedule, err = ScheduleOf(j.Spec, j.StepsPerEpoch()); err != nil {
		return nil, err
	}
	if j.attackMethod, j.pgdFallback, err = newAttackMethods(j.Spec); err != nil {
		return nil, err
	}
	if j.heldOutAttack, err = heldOutAttackConfig(j); err != nil {
		return nil, err
	}
	classes := j.Data.Train.Classes()
	if j.method, err = ReadMethod(j.Spec, classes); err != nil {
		return nil, err
	}
	if data.IsUnlabeled(classes) && !j.Spec.IsUnsupervised() {
		return nil, fmt.Errorf("%w: %s has no labels: pass --labels none and a --training-method that reads none", job.ErrConfig, j.Data.Train.Path())
	}
	if j.method == nil {
		return j, nil
	}
	return j, j.method.CheckStateSize(len(classes), j.Sampler.DatasetLen())
}

// adaptToWorkersDataset makes the choices for which a job that was submitted without its dataset lacked the images.
func adaptToWorkersDataset(s *job.Spec, d pack.Dataset) {
	if s.Data != job.WorkersDataset || s.ValRole == "" { // jobs of earlier releases keep their options
		return
	}
	if d.Val.HasTestNames() {
		s.ValRole = job.ValTest
	}
	if s.LeavesFlipOpen() {
		isDirected, _ := symmetry.DependsOnDirection(context.Background(), d.Train) // it is never canceled
		s.Flip = !isDirected
	}
}

// selectHeldOut returns the held-out images. The versions of a photo stay together, unless that would take a whole class.
func selectHeldOut(j *Job) ([]int32, error) {
	spec := &j.Spec
	if ids := parseHeldOutIDs(spec.HeldOutIDs, j.Data.Train.Len()); len(ids) > 0 && len(ids) == spec.AdvWatchImages {
		return ids, nil
	}
	if spec.HoldOutVersions && spec.AdvWatchImages > 0 && spec.GroupColumn != reading.None {
		if heldOut, err := data.HoldOutGroups(j.Data.Train, spec.AdvWatchImages, j.Data.Train.GroupVersions()); err == nil {
			return heldOut, nil
		}
	}
	return data.HoldOut(j.Data.Train, spec.AdvWatchImages)
}

// parseHeldOutIDs parses job.Spec.HeldOutIDs. It returns nil unless they ascend within a dataset, which may have changed.
func parseHeldOutIDs(text string, images int) (ids []int32) {
	previous := -1
	for word := range strings.FieldsSeq(text) {
		id, err := strconv.Atoi(word)
		if err != nil || id <= previous || id >= images {
			return nil
		}
		ids = append(ids, int32(id))
		previous = id
	}
	return ids
}

// newSampler returns the sampler over the training images that are not held out, and the extra data.
func newSampler(j *Job) (sampler *data.Sampler, err error) {
	spec := &j.Spec
	if spec.Sampling == job.SamplingBalanced {
		sampler, err = data.NewBalancedSampler(j.Data.Train, j.HeldOut, spec.Seed, spec.BatchSize)
	} else {
		sampler, err = data.NewSamplerExcluding(j.HeldOut, spec.Seed, j.Data.Train.Len(), spec.BatchSize, false)
	}
	if err == nil && spec.HoldOutVersions {
		sampler = sampler.WithPositionalDraws()
	}
	if err == nil && spec.DropLast {
		sampler = sampler.WithoutPartialBatch()
	}
	if err != nil || spec.ExtraData == "" {
		return sampler, err
	}
	if j.Data.Extra == nil {
		return nil, fmt.Errorf("%w: --extra-data %s: the job was submitted without these images; pass DATA to mp submit", job.ErrConfig, spec.ExtraData)
	}
	return sampler.WithExtra(j.Data.Extra.Len(), spec.ExtraFraction)
}

// newAttackMethods returns the job's training attack and its PGD fallback. Both are nil in natural training.
func newAttackMethods(spec job.Spec) (own, pgd *training.Method, err error) {
	if !spec.IsAdversarial() {
		return nil, nil, nil
	}
	starts := map[string]attack.Start{job.InitUniform: attack.StartUniform, job.InitNormal: attack.StartNormal}
	c := training.Config{
		Strategy: spec.Adversarial, Steps: spec.AdvSteps, Beta: spec.AdvBeta, Smoothing: spec.LabelSmoothing,
		KeepBest: spec.KeepsBestIterate(), Start: starts[spec.AttackInit()],
	}
	if spec.AdvNorm == job.AdvL2 {
		c.Norm = attack.L2
	}
	var epsErr, stepErr error
	c.Eps, epsErr = job.ParseDistance(spec.AdvEps)
	c.StepSize, stepErr = job.ParseDistance(spec.AdvStepSize)
	if err := errors.Join(epsErr, stepErr); err != nil {
		return nil, nil, fmt.Errorf("%w: --adv-eps and --adv-step-size: %w", job.ErrConfig, err)
	}
	if own, err = training.New(c); err != nil {
		return nil, nil, fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	// The settings of Madry et al.
	c.Strategy = training.PGD
	c.Steps = 7
	c.StepSize = c.Eps / 4
	c.Beta = 0
	if pgd, err = training.New(c); err != nil {
		return nil, nil, fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	return own, pgd, nil
}

func (j *Job) isAdversarial() bool { return j.attackMethod != nil }

// StepsPerEpoch returns the number of batches in an epoch.
func (j *Job) StepsPerEpoch() int { return j.Sampler.Steps() }

// TotalSteps returns the number of batches in the run.
func (j *Job) TotalSteps() int { return j.Spec.Epochs * j.Sampler.Steps() }

// BatchSize returns the number of images in the given step of an epoch. The last batch may be partial.
func (j *Job) BatchSize(step int) int { return j.Sampler.Size(step, 0, 1) }

// ShardSize returns the number of images in a shard of the batch at p.
func (j *Job) ShardSize(p Position, shard int) int {
	return j.Sampler.Size(p.Step%j.StepsPerEpoch(), shard, j.ShardsAt(p))
}
