package train

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/data"
	"mp/data/preview"
	"mp/model"
	"mp/model/explain"
	"mp/ops"
	"mp/ops/pixel"
	"mp/run/job"
	"mp/run/metrics"
)

const (
	sampleImages = 8
	// attackedSamples is smaller, because each needs three tiles (cells of a picture's grid) and
	// perturbations compress poorly.
	attackedSamples = 4
	// maxTileSize keeps the three tiles of one image within metrics.MaxSampleImageBytes.
	maxTileSize = 256
)

// Samples holds a few training images of an epoch, with the model's predictions and saliency maps.
type Samples struct {
	job *Job
	pos Position

	tiles       []preview.Tile // the augmented images, titled with their classes
	predictions []int64
	confidences []float64 // probability of each prediction
	saliency    []float32 // [N S S]

	// Set only in adversarial training, for the first attackedSamples images:
	attacked            []float32 // [N C S S], from 0 to 1
	attackedPredictions []int64
}

// ComputeSamples evaluates the sample images of the epoch that was just validated. It does not change the state.
func ComputeSamples(ctx context.Context, st *State) (*Samples, error) {
	j := st.Job
	epoch := st.Position.Epoch - 1
	recipe, err := augmentationRecipe(j)
	if err != nil {
		return nil, err
	}
	ids := chooseSamples(j.Data.Train.Len(), j.HeldOut)
	out := &Samples{job: j, pos: st.Position}
	augmented := preview.Preview{Pack: j.Data.Train, IDs: ids, Recipe: recipe, Seed: j.Spec.Seed, Epoch: epoch, Size: j.Sizes.At(epoch)}
	if out.tiles, err = augmented.Tiles(); err != nil {
		return nil, err
	}
	if j.Input.Channels == 1 {
		for _, t := range out.tiles {
			pixel.Gray(t.Pixels)
		}
	}
	err = st.env.Device.DoWithOOMRetry(ctx, func(s *ops.Scope) error {
		net := st.AttackTarget(model.Mode{})
		target := explainTarget{st}
		pixels := tilesToTensor(s, j, out.tiles)
		x := net.Normalize(s, pixels)
		s.NoGrad(func() {
			confidences, predictions := s.TopK(s.Softmax(target.Logits(s, x, nil), 1), 1)
			out.predictions = ops.Values[int64](s, predictions)
			out.confidences = ops.Values[float64](s, confidences)
		})
		if err := s.Err(); err != nil {
			return err
		}
		out.saliency = ops.Values[float32](s, explain.Saliency{}.Attribute(s, target, explain.Batch{Images: x, Labels: out.predictions}))
		if err := s.Err(); err != nil || !j.isAdversarial() {
			return err
		}
		n := min(attackedSamples, len(ids))
		batch := attack.Batch{X: s.Narrow(pixels, 0, 0, int64(n)), Keys: attack.Keys(j.Spec.Seed, uint64(epoch), ids[:n])}
		for _, id := range ids[:n] {
			batch.Labels = append(batch.Labels, int64(j.Data.Train.Label(int(id))))
		}
		return out.runAttack(ctx, s, net, batch)
	})
	return out, err
}

// runAttack applies the held-out attack to batch, and stores the images and their predictions.
func (m *Samples) runAttack(ctx context.Context, s *ops.Scope, net *attack.Net, batch attack.Batch) error {
	pgd, err := attack.New("pgd", m.job.heldOutAttackOptions())
	if err != nil {
		return err
	}
	result, err := pgd.Perturb(ctx, s, net, batch)
	if err != nil {
		return err
	}
	s.NoGrad(func() { // Classify the quantized images, which are the ones that are displayed.
		_, predictions := s.TopK(s.To(net.Logits(s, attack.QuantizeTo8Bit(s, result.X)), ops.Float32), 1)
		m.attackedPredictions = ops.Values[int64](s, predictions)
	})
	m.attacked = ops.Values[float32](s, result.X)
	return s.Err()
}

// chooseSamples returns the training images whose IDs have the smallest hashes, so that the
// dataset's order favors no class. heldOut is sorted.
func chooseSamples(images int, heldOut []int32) []int32 {
	var ids []int32
	limit := uint64(math.MaxUint64) // the largest hash in ids, once it is full
	for id := range int32(images) {
		if data.Fingerprint(id) > limit {
			continue
		}
		if _, isHeldOut := slices.BinarySearch(heldOut, id); isHeldOut {
			continue
		}
		ids = append(ids, id)
		slices.SortFunc(ids, func(a, b int32) int { return cmp.Compare(data.Fingerprint(a), data.Fingerprint(b)) })
		if len(ids) >= sampleImages {
			ids = ids[:sampleImages]
			limit = data.Fingerprint(ids[sampleImages-1])
		}
	}
	return ids
}

// tilesToTensor converts tiles to [N C S S] with values from 0 to 1, in the model's memory format.
func tilesToTensor(s *ops.Scope, j *Job, tiles []preview.Tile) torch.Tensor {
	size := int64(tiles[0].Size)
	var all []byte
	for _, t := range tiles {
		all = append(all, t.Pixels...)
	}
	return s.Run(func(c *ops.Scope) torch.Tensor {
		values := c.To(ops.From(c, all, int64(len(tiles)), size, size, 3), ops.Float32)
		x := c.Narrow(c.Permute(c.Scale(values, 1./255), 0, 3, 1, 2), 1, 0, int64(j.Input.Channels))
		if !j.Spec.ChannelsLast || j.Input.Channels == 1 {
			x = c.Contiguous(x)
		}
		return x
	})
}

// explainTarget adapts a State's model to package explain.
type explainTarget struct{ state *State }

// Logits returns [N K] in float32, whatever the job's precision. p, which may be nil, is a hook on
// a layer's activations; it is unrelated to the linear probe.
func (t explainTarget) Logits(s *ops.Scope, x torch.Tensor, p *explain.Probe) torch.Tensor {
	t.state.env.OnProgress()
	if t.state.Job.Spec.Precision == job.BF16 {
		x = s.To(x, ops.BFloat16)
	}
	return s.To(t.state.Model.Forward(s, x, model.Mode{Probe: (*model.Probe)(p)}), ops.Float32)
}

// Layers returns the names of the layers that can be hooked.
func (t explainTarget) Layers() []string { return t.state.Model.Layers() }

// Traits returns the zero value, because saliency works with every model.
func (explainTarget) Traits() explain.Traits { return explain.Traits{} }

// sampleSheet describes one picture of Samples.
type sampleSheet struct {
	tag, caption           string
	tiles                  []preview.Tile
	columns, tilesPerImage int
}

// Render returns pictures of the images, the saliency maps and the attack. On error it also returns the finished ones.
func (m *Samples) Render() ([]metrics.SampleImage, error) {
	sheets := []sampleSheet{
		{metrics.TagImages, "augmented training images of this epoch", m.tiles, 4, 1},
		{metrics.TagSaliency, "saliency of the predicted class: red where the input gradient exceeds twice its mean, and the complete map", m.saliencyTiles(), 8, 2},
	}
	if m.attacked != nil {
		caption := fmt.Sprintf("images attacked by PGD-%d within %s: original, adversarial, and the amplified perturbation", HeldOutAttackSteps, m.job.Spec.AdvEps)
		sheets = append(sheets, sampleSheet{metrics.TagAdversarial, caption, m.attackTiles(), 6, 3})
	}
	var out []metrics.SampleImage
	for _, sheet := range sheets {
		picture, err := m.renderSheet(sheet)
		if err != nil {
			return out, err
		}
		out = append(out, picture)
	}
	return out, nil
}

// renderSheet draws a grid of tiles as a PNG that fits in an event.
func (m *Samples) renderSheet(s sampleSheet) (metrics.SampleImage, error) {
	sheet := preview.Sheet{
		Title: fmt.Sprintf("epoch %d, update %d", m.pos.Epoch, m.pos.Step), Subtitle: s.caption,
		Columns: s.columns, Zoom: preview.ZoomFor(m.tiles[0].Size), Tiles: slices.Clone(s.tiles),
	}
	for i, t := range sheet.Tiles {
		resized, err := pixel.Fit(pixel.Image{Pix: t.Pixels, W: t.Size, H: t.Size}, min(t.Size, maxTileSize))
		if err != nil {
			return metrics.SampleImage{}, err
		}
		sheet.Tiles[i].Pixels = resized.Pix
		sheet.Tiles[i].Size = resized.W
	}
	png, err := encodeSheet(sheet, s.tilesPerImage, metrics.MaxSampleImageBytes)
	return metrics.SampleImage{
		Tag: s.tag, Caption: sheet.Title + ": " + s.caption, Epoch: m.pos.Epoch, Update: m.pos.Step,
		File: metrics.SampleImagePath(m.pos.Step, s.tag), PNG: png,
	}, err
}

// saliencyTiles returns two tiles per image: the overlay and the map.
func (m *Samples) saliencyTiles() []preview.Tile {
	var out []preview.Tile
	for i, t := range m.tiles {
		saliency := m.saliency[i*t.Size*t.Size : (i+1)*t.Size*t.Size]
		note := fmt.Sprintf("predicts %s, %.0f %%", m.className(m.predictions[i]), 100*m.confidences[i])
		out = append(out,
			preview.Tile{Pixels: explain.RedOverlay(t.Pixels, saliency), Size: t.Size, Title: t.Title, Note: note},
			preview.Tile{Pixels: explain.Heatmap(saliency), Size: t.Size, Title: "saliency"})
	}
	return out
}

// attackTiles returns three tiles per attacked image: the original, the adversarial example and the perturbation.
func (m *Samples) attackTiles() []preview.Tile {
	var out []preview.Tile
	for i, prediction := range m.attackedPredictions {
		t := m.tiles[i]
		values := m.job.Input.Channels * t.Size * t.Size
		c := attack.Visualize(t.Pixels, m.attacked[i*values:(i+1)*values])
		out = append(out,
			preview.Tile{Pixels: t.Pixels, Size: t.Size, Title: t.Title, Note: "predicts " + m.className(m.predictions[i])},
			preview.Tile{Pixels: c.Adversarial, Size: t.Size, Title: "attacked", Note: "predicts " + m.className(prediction)},
			preview.Tile{Pixels: c.Difference, Size: t.Size, Title: "perturbation", Note: c.String()})
	}
	return out
}

// className returns a class's name for display.
func (m *Samples) className(i int64) string {
	return strings.ReplaceAll(m.job.Data.Train.ClassNames()[i], "_", " ")
}

// encodeSheet encodes a sheet as a PNG of at most maxBytes. It halves the number of images until the result fits.
func encodeSheet(s preview.Sheet, tilesPerImage, maxBytes int) ([]byte, error) {
	for {
		png, err := s.PNG()
		images := len(s.Tiles) / tilesPerImage
		switch {
		case err != nil:
			return nil, err
		case len(png) <= maxBytes:
			return png, nil
		case images <= 1:
			return nil, fmt.Errorf("a picture of one image has %d bytes, %d can be sent", len(png), maxBytes)
		}
		s.Tiles = s.Tiles[:(images+1)/2*tilesPerImage]
	}
}
