package deploy

import (
	"cmp"
	"fmt"
	"regexp"

	"sigs.k8s.io/kustomize/api/resmap"
	"sigs.k8s.io/kustomize/api/types"
	kyaml "sigs.k8s.io/kustomize/kyaml/yaml"
)

// RenderJob returns the objects of one job, or without a JobKey those of shared workers. The installation overrides
// the shared settings of c, and has the defaults of Data, Queue and GPUsPerPod. It fails if another job in live has the key.
func (i Installation) RenderJob(c Config, live Live) (resmap.ResMap, error) {
	if c.dataIsHostPath() {
		return nil, fmt.Errorf("%w: --data %s: only the installation can mount a directory of the nodes: "+
			"name a PersistentVolumeClaim, or write `data: /data/NAME` in the job file for a folder of the installation's volume", ErrConfig, c.Data)
	}
	if limit := max(i.GPUsPerPod, minOpenGPUs); c.GPUsPerPod > limit {
		return nil, fmt.Errorf("%w: --gpus-per-pod %d: the installation's network policies allow %d", ErrConfig, c.GPUsPerPod, limit)
	}

	c.installation = &i
	c.Namespace = i.Namespace
	c.Overlay = i.Overlay
	c.Image = i.Image
	c.Version = DeriveVersion(i.Image)
	c.Coordinators = i.Coordinators
	c.DataStore = i.DataStore
	c.Endpoint = i.Endpoint
	c.With = i.With
	c.Data = cmp.Or(c.Data, i.Data)
	c.Queue = cmp.Or(c.Queue, i.Queue)
	c.GPUsPerPod = cmp.Or(c.GPUsPerPod, live.countGPUsPerPod(c.JobKey), i.chooseGPUsPerPod(c.Workers))

	all, err := Render(c)
	if err != nil {
		return nil, err
	}
	if err := removeObjects(all, func(o *kyaml.RNode) bool { return !belongsToJob(o) }); err != nil {
		return nil, err
	}
	if err := live.checkKey(all, c.JobKey); err != nil {
		return nil, err
	}
	return all, live.Preserve(all)
}

// listJobPatches returns the installation's patches, restricted to the kinds of a job. The shared objects are rendered
// without some of their settings, so a patch might not apply to them.
func (i Installation) listJobPatches() (patches []types.Patch) {
	for _, p := range i.Patches {
		if p.Target == nil {
			continue
		}
		for _, kind := range listJobKinds() {
			if matches, _ := regexp.MatchString("^(?:"+cmp.Or(p.Target.Kind, kind)+")$", kind); matches {
				target := *p.Target
				target.Kind = kind
				patches = append(patches, types.Patch{Target: &target, Patch: p.Patch, Options: p.Options})
			}
		}
	}
	return patches
}

// chooseGPUsPerPod returns the largest size of equal pods that fits a node.
func (i Installation) chooseGPUsPerPod(workers int) int {
	size := min(i.GPUsPerPod, maxGPUsPerPod)
	for size > 1 && workers%size != 0 {
		size--
	}
	return size
}
