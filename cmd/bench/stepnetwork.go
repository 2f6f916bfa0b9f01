package bench

import (
	"fmt"
	"os"

	"mp/job"
	"mp/model"
	"mp/model/network"
	"mp/python"
)

// graph is the network from PyTorch that is measured, or nil.
func (s stepSpec) graph() (*model.Graph, error) {
	if !job.Exported(s.Model) {
		return nil, nil
	}
	return network.ReadGraph(s.Model)
}

// prepareNetworks refuses what is no network, lets those from PyTorch have the images that they take, and gives Python the modules that
// compute them. Call leave when Python has ended.
func (o *benchStepOptions) prepareNetworks(sized bool) (leave func(), err error) {
	leave = func() {}
	o.sizes = map[string]int{}
	for _, name := range o.models {
		if !job.Exported(name) {
			if job.FindModel(name).Name == "" {
				return leave, fmt.Errorf("%w: --model %q: choose from %v, or give the file of a network from PyTorch", job.ErrConfig, name, job.ModelNames())
			}
			continue
		}
		g, err := stepSpec{Model: name}.graph()
		if err != nil {
			return leave, err
		}
		if g.Gray {
			return leave, fmt.Errorf("%w: --model %s takes one channel, and this benchmark feeds RGB images: export the network with three", job.ErrConfig, name)
		}
		if o.sizes[name] = o.Size; !g.AnySide {
			if sized && o.Size != g.Side {
				return leave, fmt.Errorf("%w: --image-size %d: %s takes only images of %d pixels", job.ErrConfig, o.Size, name, g.Side)
			}
			o.sizes[name] = g.Side
		}
		if o.Package == "" {
			if o.Package, err = os.MkdirTemp("", "mp-bench-python-"); err != nil {
				return leave, fmt.Errorf("make a folder for Python's side: %w", err)
			}
			folder := o.Package
			leave = func() { os.RemoveAll(folder) }
			if err := os.CopyFS(folder, python.Network); err != nil {
				leave()
				return leave, fmt.Errorf("write Python's side: %w", err)
			}
		}
	}
	return leave, nil
}
