package hub

import (
	"math"
	"slices"
	"strings"

	"mp/run/checkpoint"
)

// resizePositionEmbeddings adapts a ViT or DeiT to the input size of m, in its weights and in config. mp
// interpolates the embeddings in every forward pass, but transformers does so only on request.
func (m folderModel) resizePositionEmbeddings(config map[string]any) {
	sizes := struct {
		ModelType string `json:"model_type"`
		Image     int    `json:"image_size"`
		Patch     int    `json:"patch_size"`
	}{Image: 224, Patch: 16}
	if decodeValue(ConfigFile, config, &sizes) != nil || sizes.Image == m.in.Size || sizes.Patch < 1 {
		return
	}
	tokens, known := map[string]int{"vit": 1, "deit": 2}[sizes.ModelType] // that precede the patches
	i := slices.IndexFunc(m.weights, func(t checkpoint.Tensor) bool { return strings.HasSuffix(t.Name, ".embeddings.position_embeddings") })
	from := sizes.Image / sizes.Patch
	to := m.in.Size / sizes.Patch
	if !known || i < 0 || len(m.weights[i].Shape) != 3 || m.weights[i].Shape[1] != int64(tokens+from*from) {
		return
	}
	t := m.weights[i]
	values := t.Float32s()
	width := int(t.Shape[2])
	resized := slices.Concat(values[:tokens*width], resizeBicubic(values[tokens*width:], from, to))
	m.weights[i] = checkpoint.FromFloat32s(t.Name, []int64{1, int64(tokens + to*to), int64(width)}, resized)
	config["image_size"] = m.in.Size
}

// resizeBicubic resizes a grid [from from D] to [to to D], as torch.nn.functional.interpolate does with
// mode="bicubic" and align_corners=False.
func resizeBicubic(grid []float32, from, to int) []float32 {
	width := len(grid) / (from * from)
	out := make([]float32, to*to*width)
	for cell := range to * to {
		rows, rowWeights := cubicTaps(cell/to, from, to)
		columns, columnWeights := cubicTaps(cell%to, from, to)
		for tap := range 16 {
			weight := rowWeights[tap/4] * columnWeights[tap%4]
			start := (rows[tap/4]*from + columns[tap%4]) * width
			for d, v := range grid[start : start+width] {
				out[cell*width+d] += float32(weight * float64(v))
			}
		}
	}
	return out
}

// cubicTaps returns the source indices and weights of output index i, for Keys' kernel with a = -0.75.
func cubicTaps(i, from, to int) (indices [4]int, weights [4]float64) {
	const a = -0.75
	center := (float64(i)+0.5)*float64(from)/float64(to) - 0.5
	for k := range 4 {
		index := math.Floor(center) + float64(k-1)
		indices[k] = min(max(int(index), 0), from-1)
		if x := math.Abs(center - index); x <= 1 {
			weights[k] = ((a+2)*x-(a+3))*x*x + 1
		} else {
			weights[k] = ((a*x-5*a)*x+8*a)*x - 4*a
		}
	}
	return indices, weights
}
