package eval

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack/measure"
	"mp/data"
	"mp/data/input"
	"mp/data/layout/naming"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/result"
)

// AdversarialSet is a file of adversarial images, which `mp attack --save` writes and `mp evaluate
// --on` reads.
type AdversarialSet struct {
	Meta           AdversarialSetMeta
	Size, Channels int
	Images         []float32 // [N C S S] in [0, 1]; the course attack may exceed that range
	Clean          []byte    // [N S S C]; not read back
	IDs            []int64   // positions in the split; not read back
	Labels         []int64

	sha256 string // of the labels and images in the file that was read
}

// AdversarialSetMeta describes the attack that produced an AdversarialSet.
type AdversarialSetMeta struct {
	Attack  string   `json:"attack"`
	Norm    string   `json:"norm"`
	Eps     float64  `json:"eps"`
	Steps   int      `json:"steps"`
	Seed    uint64   `json:"seed"`
	Split   string   `json:"split,omitempty"`
	Classes []string `json:"classes,omitempty"` // names by label
	result.Resolution
}

// Write writes the .safetensors file.
func (v AdversarialSet) Write(path string) error {
	meta, err := json.Marshal(v.Meta)
	if err == nil {
		n := int64(len(v.Labels))
		c := int64(v.Channels)
		size := int64(v.Size)
		err = checkpoint.Export(path, &checkpoint.State{Meta: checkpoint.Meta{Job: meta}, Model: []checkpoint.Tensor{
			checkpoint.FromFloat32s("images", []int64{n, c, size, size}, v.Images),
			{Name: "clean", DType: checkpoint.U8, Shape: []int64{n, size, size, c}, Data: v.Clean},
			Int64Tensor("ids", v.IDs), Int64Tensor("labels", v.Labels),
		}})
	}
	if err != nil {
		return fmt.Errorf("save the adversarial images: %w", err)
	}
	return nil
}

// Int64Tensor returns a vector for a .safetensors file.
func Int64Tensor(name string, values []int64) checkpoint.Tensor {
	t := checkpoint.Tensor{Name: name, DType: checkpoint.I64, Shape: []int64{int64(len(values))}}
	for _, v := range values {
		t.Data = binary.LittleEndian.AppendUint64(t.Data, uint64(v))
	}
	return t
}

// readAdversarialSet reads the file at path.
func readAdversarialSet(path string) (*AdversarialSet, error) {
	state, err := checkpoint.Read(path)
	if err != nil {
		return nil, err
	}

	images, _ := checkpoint.Find(state.Model, "images")
	labels, _ := checkpoint.Find(state.Model, "labels")
	shape := images.Shape
	validTypes := images.DType == checkpoint.F32 && labels.DType == checkpoint.I64
	if !validTypes || !isImageBatchShape(shape) || !slices.Equal(labels.Shape, shape[:1]) {
		return nil, fmt.Errorf("%w: %s contains no adversarial images: create them with `mp attack DATA --checkpoint FILE --save IMAGES.safetensors`",
			data.ErrData, path)
	}

	v := &AdversarialSet{Size: int(shape[2]), Channels: int(shape[1]), Images: images.Float32s()}
	_ = json.Unmarshal(state.Meta.Job, &v.Meta) // files from other programs have no metadata

	for i := range int(shape[0]) {
		v.Labels = append(v.Labels, int64(binary.LittleEndian.Uint64(labels.Data[8*i:])))
	}

	hash := sha256.New()
	hash.Write(labels.Data)
	hash.Write(images.Data)
	v.sha256 = hex.EncodeToString(hash.Sum(nil))
	return v, nil
}

// nameSavedClasses gives the classes of v the names that their numbers had in training, if v's model had no names.
func (s *Session) nameSavedClasses(v *AdversarialSet) {
	named := s.findTrainingNumbers()
	for i, number := range naming.ParseIndices(v.Meta.Classes) {
		v.Meta.Classes[i] = cmp.Or(named[number], v.Meta.Classes[i])
	}
}

// openAdversarialSet takes the classes and the image size from o.saved, for a session without a dataset.
func (s *Session) openAdversarialSet(o Options) error {
	s.dataset.classes = o.saved.Meta.Classes
	s.Split = string(data.All)
	o.SkipsResizeAtInputSize = !o.saved.Meta.OriginalPixels
	return s.completeInputs(o, input.DatasetInfo{ImageSize: o.saved.Size, Uniform: !o.saved.Meta.OriginalPixels})
}

// mapSavedLabels replaces the labels of v with the session's outputs.
func (s *Session) mapSavedLabels(v *AdversarialSet) error {
	output := make(map[string]int64, len(s.Classes))
	for i, name := range s.Classes {
		output[name] = int64(i)
	}
	for i, label := range v.Labels {
		if s.Classes != nil && label >= 0 && label < int64(len(v.Meta.Classes)) {
			name := v.Meta.Classes[label]
			var known bool
			if label, known = output[name]; !known {
				return fmt.Errorf("image %d has class %s, which the model does not have", i, name)
			}
		}
		if label < 0 || label >= int64(s.Outputs()) {
			return fmt.Errorf("image %d has label %d, but the model has %d classes", i, label, s.Outputs())
		}
		v.Labels[i] = label
	}
	return nil
}

// isImageBatchShape reports whether shape is [N C S S] for a non-empty batch of grey or RGB images that are square.
func isImageBatchShape(shape []int64) bool {
	if len(shape) != 4 || shape[0] == 0 {
		return false
	}
	validChannels := shape[1] == 1 || shape[1] == 3
	return validChannels && shape[2] == shape[3] && shape[2] > 0
}

// evaluateAdversarialSet evaluates saved adversarial images. A dataset is optional, and only supplies class names.
func evaluateAdversarialSet(ctx context.Context, host Host, c Config) (*Result, error) {
	// The defaults are the same as for attacks.
	c.Precision = cmp.Or(c.Precision, job.FP32)
	c.Labels = PreferLabels
	saved, err := readAdversarialSet(c.AdversarialFile)
	if err != nil {
		return nil, err
	}
	c.saved = saved
	s, err := openEnsemble(ctx, host, c.Options, c.Checkpoints)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	recorder := NewRecorder(s.Networks[0])

	if err := s.mapSavedLabels(saved); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", data.ErrData, c.AdversarialFile, err)
	}
	s.SHA256 = saved.sha256
	if rescales := c.Scale != "" && c.Scale != job.ScaleNone; rescales && !saved.Meta.OriginalPixels {
		return nil, Invalid("--on evaluates the saved images unchanged: remove --scale")
	}

	s.Split = cmp.Or(saved.Meta.Split, s.Split)
	s.Total = len(saved.Labels)
	for i := range s.Networks {
		if saved.Meta.OriginalPixels { // They get each network's own resize and crop.
			break
		}
		in := &s.Networks[i].Transform.Input
		in.Resize = 0
		if in.Size != saved.Size {
			s.warn("the images in %s are %d px and are resized to the %d px input of %s, which weakens their perturbations",
				c.AdversarialFile, saved.Size, in.Size, s.Networks[i].Path)
		}
	}

	e, err := s.LoadEnsemble(ctx, c.Inference)
	if err != nil {
		return nil, err
	}
	defer e.Close()
	c.Precision = e.inference.Precision
	s.messages.flush()

	bar := s.Progress("evaluate", int64(s.Total))
	defer bar.Finish()
	totals := newMetricTotals(s, s.Total)
	values := len(saved.Images) / s.Total
	size := int64(saved.Size)
	for from := 0; from < s.Total; from += c.Batch {
		to := min(from+c.Batch, s.Total)
		logits, err := e.computeLogits(ctx, e.Device, func(scope *ops.Scope, i int) torch.Tensor {
			x := ops.From(scope, saved.Images[from*values:to*values], int64(to-from), int64(saved.Channels), size, size)
			if saved.Meta.OriginalPixels {
				x = measure.ResizeOriginals(scope, x, s.Networks[i].Transform.Input)
			}
			return e.networkLogits(scope, i, scope.ChannelsLast(x), saved.Channels)
		})
		if err == nil {
			err = totals.add(logits, saved.Labels[from:to])
		}
		if err != nil {
			return nil, err
		}
		bar.Add(int64(to - from))
	}

	r := totals.result()
	r.Resolution = saved.Meta.Resolution
	r.record(recorder, s, c)
	if c.Out != "" {
		err = r.write(ctx, s, c)
	}
	return r, err
}
