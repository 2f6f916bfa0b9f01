package job

import "fmt"

// Stretched is the job with another number of epochs. What its recipe makes of that number, such as the sizes of images by epoch, follows,
// where the job has nothing of its own.
func (s Spec) Stretched(epochs int) (Spec, error) {
	longer := s
	longer.Epochs = epochs
	was, err := Default(s)
	if err != nil {
		return s, err
	}
	is, err := Default(longer)
	if err != nil {
		return s, err
	}
	was, is = was.SizedLike(s), is.SizedLike(s)
	for _, o := range Options() {
		if o.Group == groupAdversarial && epochs > s.Epochs { // attacks that have begun go on
			continue
		}
		if before, now := o.Value(was), o.Value(is); before != now && o.Value(s) == before {
			if err := o.Set(&longer, now); err != nil {
				return s, fmt.Errorf("%w: %w", ErrConfig, err)
			}
		}
	}
	return longer, nil
}
