package train

import (
	"context"
	"fmt"
	"slices"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/attack/method"
	"mp/data"
	"mp/data/layout/reading"
	"mp/data/loader"
	"mp/internal/graphtext"
	"mp/model"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
)

// This file connects a --training-method, which package method runs, to the job, the shards and the state.

// maxMethodBytes limits a compressed method, which is part of a job of at most 64 KiB.
const maxMethodBytes = 48 << 10

// EmbedMethod stores a method in the job whose --training-method it was made from.
func EmbedMethod(spec *job.Spec, m *method.Method) error {
	spec.MethodGraph = graphtext.Pack(m.Text)
	if len(spec.MethodGraph) > maxMethodBytes {
		return fmt.Errorf("%w: --training-method %s has %d KiB compressed, and the limit is %d KiB: use fewer loop iterations or smaller constant tensors",
			job.ErrConfig, spec.TrainingMethod, len(spec.MethodGraph)>>10, maxMethodBytes>>10)
	}
	spec.MethodSHA256 = method.Digest(m.Text)
	spec.MethodCode = m.Code
	spec.MethodSource = spec.MethodRequest()
	return nil
}

// ReadMethod returns a job's training method, or nil if it has none. It fails if the method does not suit the job's
// options or the dataset's classes, which are nil if they are unknown.
func ReadMethod(spec job.Spec, classes []string) (*method.Method, error) {
	if spec.TrainingMethod == "" {
		return nil, nil
	}
	m, err := UnpackMethod(spec)
	if err != nil {
		return nil, err
	}
	if problem := methodConflict(m, spec, classes); problem != "" {
		return nil, fmt.Errorf("%w: the training method %s %s", job.ErrConfig, m.Name, problem)
	}
	return m, nil
}

// UnpackMethod returns the method that EmbedMethod has stored.
func UnpackMethod(spec job.Spec) (*method.Method, error) {
	if spec.MethodGraph == "" {
		return nil, fmt.Errorf("%w: --training-method %s: the job does not include the method: submit it with mp submit", job.ErrConfig, spec.TrainingMethod)
	}
	text, err := graphtext.Unpack(spec.MethodGraph)
	if err != nil || method.Digest(string(text)) != spec.MethodSHA256 {
		return nil, fmt.Errorf("%w: the job's copy of its training method is corrupt: pass --training-method again", job.ErrConfig)
	}
	return method.Read(string(text))
}

// methodConflict completes a sentence about what m needs and the job lacks, or returns "".
func methodConflict(m *method.Method, spec job.Spec, dataset []string) string {
	const again = ": pass --training-method FILE.py:NAME again, or export it for this job"
	sizes, _ := job.ParseSizes(spec.ImageSize) // nil for auto
	mixes := spec.Mixup > 0 || spec.Cutmix > 0
	changesTargets := mixes || spec.LabelSmoothing > 0 || spec.ClassWeights != ""
	classes := len(dataset)
	if spec.IsUnsupervised() { // CheckSizes compares its outputs.
		classes = 0
	}
	switch {
	case m.UsesLabels() && (data.IsUnlabeled(dataset) || spec.Labels == reading.None):
		return "reads labels, but the images have none: see `mp help datasets` for how to supply them"
	case m.UsesLabels() && spec.IsUnsupervised():
		return "reads labels, but the run has trained without classes: start a new run with --init"
	case m.UsesTeacher() && spec.Teacher == "":
		return "calls s.teacher: add --teacher RUN"
	case !m.UsesTeacher() && spec.Teacher != "":
		return "never calls s.teacher: remove --teacher"
	case m.UsesEMA() && spec.EMA == 0:
		return "calls s.ema: add --ema, such as --ema 0.995"
	case !m.UsesTargets() && changesTargets:
		return "never reads s.targets, through which --mixup, --cutmix, --label-smoothing and --class-weights act: remove these, or use s.targets for s.y"
	case m.Views > 1 && mixes:
		return "has several views, which --mixup and --cutmix would give different targets: remove these"
	case m.Classes != 0 && classes != 0 && m.Classes != classes:
		return fmt.Sprintf("was traced for %d classes, and the dataset has %d%s", m.Classes, classes, again)
	case m.Channels != 0 && m.Channels != spec.Channels:
		return fmt.Sprintf("was traced for %d channels, and the job has %d%s", m.Channels, spec.Channels, again)
	case m.ImageSize != 0 && sizes != nil && sizes.Only() != m.ImageSize:
		return fmt.Sprintf("was traced for images of %d pixels, and the job has --image-size %s%s", m.ImageSize, spec.ImageSize, again)
	}
	return ""
}

// views returns the number of augmented views of each training image.
func (j *Job) views() int {
	if j.method == nil {
		return 1
	}
	return j.method.Views
}

// methodRunner runs the training method on a shard.
type methodRunner struct {
	state   *State
	runner  *method.Runner
	teacher *model.Model // may be nil

	teacherSize int // to which its images are resized; 0: they are not
}

// methodInputs are the additional inputs of a shard with a training method; see method.Inputs.
type methodInputs struct {
	views                []torch.Tensor // normalized, without the first
	position, keys, rows torch.Tensor
}

// allocate builds the teacher, if source is not nil, and checks the method with a dry run.
func (m *methodRunner) allocate(s *ops.Scope, source *teacher) (err error) {
	st := m.state
	j := m.state.Job
	c := method.Config{
		Net: method.Network{Model: st.Model, Mean: j.Input.Mean, Std: j.Input.Std}, EMA: st.ema, Scaler: st.scaler,
		DType: st.dtype(), ChannelsLast: j.Spec.ChannelsLast, BatchSize: j.Spec.BatchSize, OnProgress: func() { st.env.OnProgress() },
	}
	c.Net.IsEncoder = j.Spec.ParseOutputs().Kind == checkpoint.OutputFeatures
	if source != nil {
		if c.Teacher, err = source.build(s, st); err != nil {
			return err
		}
		m.teacher = c.Teacher.Model
		m.teacherSize = c.Teacher.Size
	}
	m.runner = method.NewRunner(s, st.method, c)
	m.runner.DryRun(s, int64(j.Input.Channels), int64(j.Sizes.Max()), int64(j.Sizes.Max()))
	return s.Err()
}

func (m *methodRunner) free() {
	if m != nil && m.runner != nil {
		m.runner.Free()
	}
	if m != nil && m.teacher != nil {
		m.teacher.Free()
	}
}

// packInputs serializes a shard's methodInputs, except the views, for unpackInputs. m may be nil.
func (m *methodRunner) packInputs(b *loader.Batch) []byte {
	if m == nil {
		return nil
	}
	j := m.state.Job
	position := j.describePosition(m.state.Position.Step)
	return slices.Concat(ops.BytesOf(position), ops.BytesOf(j.method.Keys(b.Keys)), ops.BytesOf(m.state.method.ReadRows(b.IDs)))
}

// describePosition returns method.Inputs.Position for a step.
func (j *Job) describePosition(step int) []float64 {
	return []float64{float64(step) / float64(j.TotalSteps()), float64(step), float64(step / j.StepsPerEpoch())}
}

// denormalize returns the pixels of normalized images.
func (m *methodRunner) denormalize(s *ops.Scope, images torch.Tensor) torch.Tensor {
	st := m.state
	if st.env.Float64 {
		images = s.To(images, ops.Float64)
	}
	net := attack.Net{Mean: st.Job.Input.Mean, Std: st.Job.Input.Std}
	return s.Run(func(c *ops.Scope) torch.Tensor {
		return c.Clamp(net.Denormalize(c, images), 0, 1) // Rounding and random erasing leave the range.
	})
}

// forward computes a shard's logits and loss, and writes its part of the method's scalars and tables to sums.
func (m *methodRunner) forward(ctx context.Context, s *ops.Scope, in shardInputs, sums torch.Tensor) forwardResult {
	j := m.state.Job
	inputs := method.Inputs{Labels: in.labels, Position: in.method.position, Keys: in.method.keys, Rows: in.method.rows, Smoothing: j.lossSmoothing()}
	if in.classes > 0 {
		inputs.Targets = in.targets
	}
	for _, images := range append([]torch.Tensor{in.images}, in.method.views...) {
		inputs.Views = append(inputs.Views, m.denormalize(s, images))
	}
	out := m.runner.Run(ctx, s, inputs, sums)
	result := forwardResult{logits: out.Logits, loss: out.Loss, statistics: out.Statistics}
	if ops.Defined(out.Rows) {
		result.rows = s.ViewAs(s.Reshape(out.Rows, -1), ops.Uint8)
	}
	return result
}

// updateMethodTables ends an epoch of the method's tables.
func (st *State) updateMethodTables() error {
	if st.method == nil {
		return nil
	}
	err := st.env.Device.Do(context.Background(), func(s *ops.Scope) error {
		st.method.EndEpoch(s)
		return s.Err()
	})
	if err != nil {
		st.Valid = false
		return fmt.Errorf("update the tables of the training method: %w", err)
	}
	return nil
}

// restoreMethod loads the method's state from a checkpoint, and warns of what that lacks.
func (st *State) restoreMethod(s *ops.Scope, source string, ckpt *checkpoint.State) {
	if st.method == nil {
		return
	}
	if reset := st.method.Restore(s, ckpt.Optimizer); len(reset) > 0 {
		st.env.Log("resume", fmt.Sprintf("%s has no %s of the training method's shape; they start from their initial values", source, strings.Join(reset, ", ")), true)
	}
}

// MethodScalars returns the means of what the training method logs, since the start of the epoch or else of the logging
// interval. It synchronizes with the device, unless there are none.
func (st *State) MethodScalars(ofEpoch bool) (means metrics.Scalars) {
	if st.method.SumsLen() == 0 {
		return nil
	}
	// A failed device returns its error from the next operation too.
	_ = st.env.Device.Do(context.Background(), func(s *ops.Scope) error {
		for name, mean := range st.method.Scalars(s, ofEpoch) {
			if means == nil {
				means = metrics.Scalars{}
			}
			means[name] = metrics.Value(mean)
		}
		return s.Err()
	})
	return means
}
