package input

// MiniPlacesSize is the size of MiniPlaces' images in pixels. The recipes are tuned for it.
const MiniPlacesSize = 128

// maxNativeSize is the largest size that a dataset is used at by default: beyond it, training gets too slow for a default.
const maxNativeSize = 224

// Data is what defaults depend on in a dataset.
type Data struct {
	Side       int  // the largest short side of its images in pixels; 0: unknown
	Uniform    bool // all are squares of that side
	MiniPlaces bool
}

// SizeFor is the input size for a model that specifies none. Squares of one size up to maxNativeSize keep it. Other images are scaled
// down to the size of the recipes, and never up.
func SizeFor(d Data) int {
	switch {
	case d.Side == 0:
		return MiniPlacesSize
	case d.Uniform && d.Side <= maxNativeSize:
		return max(d.Side, MinSize)
	}
	return min(max(d.Side, MinSize), MiniPlacesSize)
}
