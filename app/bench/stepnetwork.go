package bench

import (
	"context"
	"fmt"
	"os"

	"mp/internal/tempdir"
	"mp/model"
	"mp/model/network"
	"mp/python"
	"mp/run/job"
)

// readGraph reads the model's exported graph. It returns nil for a built-in model.
func (s stepSpec) readGraph() (*model.Graph, error) {
	if !job.IsExported(s.Model) {
		return nil, nil
	}
	return network.ReadGraph(s.Model)
}

// modelShape is a model's image size, input channels and number of classes.
type modelShape struct{ size, channels, classes int }

// prepareNetworks validates the models and stores their shapes in o.shapes. It replaces a Hugging
// Face name or model folder in o.Models with the path of an exported network, downloading the model
// if necessary. For exported networks it writes the Python modules that load them to a temporary
// directory, o.Package, which the caller removes.
func (o *StepOptions) prepareNetworks(ctx context.Context, h Host) (err error) {
	o.shapes = map[string]modelShape{}
	for i, name := range o.Models {
		if h.IsHubModel(name) {
			size := 0
			if o.ExplicitSize {
				size = o.Size
			}
			m, err := h.FetchModel(ctx, name, size)
			if err != nil {
				return err
			}
			name = m.Path
			o.Models[i] = m.Path
		}

		s := modelShape{o.Size, 3, benchClasses}
		g, err := stepSpec{Model: name}.readGraph()
		switch {
		case err != nil:
			return err
		case g == nil && job.FindModel(name).Name == "":
			return fmt.Errorf("%w: --model %q: choose from %v, or specify a network exported from PyTorch", job.ErrConfig, name, job.ModelChoices())
		case g == nil:
			o.shapes[name] = s
			continue
		case !g.AnySize && o.ExplicitSize && o.Size != g.ImageSize:
			return fmt.Errorf("%w: --image-size %d: %s takes only images of %d pixels", job.ErrConfig, o.Size, name, g.ImageSize)
		case !g.AnySize:
			s.size = g.ImageSize
		}

		s.classes = g.Classes
		if g.Gray {
			s.channels = 1
		}
		o.shapes[name] = s

		if o.Package != "" {
			continue
		}
		if o.Package, err = writeModules(); err != nil {
			return err
		}
	}
	return nil
}

// writeModules writes the Python modules to a temporary directory, which the caller removes.
func writeModules() (dir string, err error) {
	if dir, err = tempdir.New("bench-python"); err == nil {
		err = os.CopyFS(dir, python.Modules)
	}
	if err != nil {
		return dir, fmt.Errorf("write the Python modules: %w", err)
	}
	return dir, nil
}

// removeModules removes the temporary Python modules that prepareNetworks may have written.
func (o *StepOptions) removeModules() { os.RemoveAll(o.Package) }
