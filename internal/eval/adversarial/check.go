package adversarial

import (
	"mp/internal/eval"
	"mp/internal/fspath"
)

// Check reports the errors of Run that depend neither on the attacked network nor on the images.
func Check(c Config) error {
	if err := c.validate(); err != nil {
		return err
	}
	for _, input := range []struct{ flag, path string }{{"surrogate", c.Surrogate}, {"image-list", c.ImageList}} {
		if input.path != "" && !fspath.Exists(input.path) {
			return eval.Invalid("--%s %s does not exist", input.flag, input.path)
		}
	}
	p := planner{Config: &c, pixelsPerUnit: 1}
	_, err := p.plans()
	return err
}
