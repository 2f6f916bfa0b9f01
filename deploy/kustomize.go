package deploy

import (
	"crypto/sha256"
	"fmt"
	"path"
	"strings"

	"sigs.k8s.io/kustomize/api/types"
	"sigs.k8s.io/kustomize/kyaml/resid"
	"sigs.k8s.io/yaml"
)

// object is a manifest or a strategic merge patch.
type object = map[string]any

// writeKustomizations generates a cluster's two kustomizations. The inner one, settings, patches an
// overlay. The outer one adds the components and what applies to every resource. Components come
// after the settings, so that a JobSet copies the workers' Job with its final values.
func (c Config) writeKustomizations(write func(name string, content []byte) error) error {
	settings := types.Kustomization{
		TypeMeta:  types.TypeMeta{APIVersion: types.KustomizationVersion, Kind: types.KustomizationKind},
		Resources: []string{path.Join("../..", overlayDir, c.baseOverlay())},
	}
	for _, patch := range []object{c.coordinatorPatch(), c.workerPatch(), c.disruptionBudgetPatch()} {
		if err := addPatch(&settings, patch); err != nil {
			return err
		}
	}
	outer := types.Kustomization{
		TypeMeta:  types.TypeMeta{APIVersion: types.KustomizationVersion, Kind: types.KustomizationKind},
		Namespace: c.Namespace,
		Resources: []string{settingsDir},
		Images:    []types.Image{c.imageOverride()},
	}
	addComponent := func(name string) { outer.Components = append(outer.Components, path.Join("..", componentDir, name)) }
	for _, p := range c.With {
		addComponent(p)
	}
	if len(c.Job) > 0 {
		addComponent("submit")
		if err := write(path.Join("..", componentDir, "submit", "job.yaml"), c.Job); err != nil {
			return err
		}
		if err := addPatch(&outer, podPatch("batch/v1", "Job", "mp-submit", object{"volumes": []object{c.dataVolume()}})); err != nil {
			return err
		}
		// A Job is immutable, so another job file needs another name. Its ConfigMap does too, or a retry would submit the later file.
		for _, id := range []resid.ResId{{Gvk: resid.Gvk{Kind: "Job"}, Name: "mp-submit"}, {Gvk: resid.Gvk{Kind: "ConfigMap"}, Name: "mp-job"}} {
			outer.Patches = append(outer.Patches, types.Patch{
				Target:  &types.Selector{ResId: id},
				Patch:   fmt.Sprintf(`[{"op": "replace", "path": "/metadata/name", "value": "%s-%.4x"}]`, id.Name, sha256.Sum256(c.Job)),
				Options: &types.PatchArgs{AllowNameChange: true},
			})
		}
	}
	if err := c.addDataStore(&settings); err != nil {
		return err
	}
	if err := c.addMultiGPUPods(&settings, &outer); err != nil {
		return err
	}
	if err := c.addCheckpointCopies(&outer, addComponent); err != nil {
		return err
	}
	if c.dataIsHostPath() {
		if c.Overlay != Local {
			addComponent("data-path")
		}
		if err := addPatch(&outer, object{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": object{"name": defaultClaim},
			"spec": object{"claimRef": object{"namespace": c.Namespace}, "hostPath": object{"path": c.Data}}}); err != nil {
			return err
		}
		// PersistentVolumes are cluster-scoped, so each namespace needs its own name. Kustomize
		// updates the claim.
		if c.Namespace != defaultNamespace {
			outer.Patches = append(outer.Patches, types.Patch{
				Target:  selectResource("PersistentVolume", defaultClaim),
				Patch:   fmt.Sprintf(`[{"op": "replace", "path": "/metadata/name", "value": %q}]`, defaultClaim+"-"+c.Namespace),
				Options: &types.PatchArgs{AllowNameChange: true},
			})
		}
	} else if c.Overlay == Local { // the user provides the claim
		for _, kind := range []string{"PersistentVolume", "PersistentVolumeClaim"} {
			deletion := object{"apiVersion": "v1", "kind": kind, "metadata": object{"name": defaultClaim}, "$patch": "delete"}
			if err := addPatch(&settings, deletion); err != nil {
				return err
			}
		}
	}
	switch c.Overlay {
	case Kueue:
		addComponent(Kueue)
		metadata := object{"name": "mp-worker", "labels": object{"kueue.x-k8s.io/queue-name": c.Queue}}
		if err := addPatch(&outer, object{"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata}); err != nil {
			return err
		}
	case JobSet:
		addComponent(JobSet)
	}
	c.renameWorkerJob(&outer)
	if c.Version != "" {
		outer.Labels = []types.Label{{Pairs: map[string]string{"app.kubernetes.io/version": c.Version}}}
	}
	for name, k := range map[string]types.Kustomization{path.Join(settingsDir, kustomizationFile): settings, kustomizationFile: outer} {
		content, err := yaml.Marshal(k)
		if err != nil {
			return fmt.Errorf("write %s: %w", name, err)
		}
		if err := write(name, content); err != nil {
			return err
		}
	}
	return nil
}

// renameWorkerJob appends a hash of the image to the name of the workers' Job, because a Job's
// image is immutable. After an upgrade the new Job runs next to the old one, whose workers the
// upgraded coordinators dismiss. The finished Job is deleted a day later. With the default image,
// nothing changes.
func (c Config) renameWorkerJob(k *types.Kustomization) {
	kind, name := "Job", "mp-worker"
	if c.Overlay == JobSet {
		kind, name = "JobSet", "mp"
	}
	if c.Image == defaultImage { // keep the name in the embedded tree
		return
	}
	k.Patches = append(k.Patches, types.Patch{
		Target: selectResource(kind, name),
		Patch: fmt.Sprintf(`[{"op": "replace", "path": "/metadata/name", "value": "%s-%.4x"}, `+
			`{"op": "add", "path": "/spec/ttlSecondsAfterFinished", "value": 86400}]`, name, sha256.Sum256([]byte(c.Image))),
		Options: &types.PatchArgs{AllowNameChange: true},
	})
}

// addCheckpointCopies configures the coordinators to copy checkpoints to S3 or a volume.
func (c Config) addCheckpointCopies(k *types.Kustomization, addComponent func(string)) error {
	if c.Checkpoints == "" {
		return nil
	}
	container := object{"name": "coordinator", "env": []object{{"name": "MP_CHECKPOINTS", "value": c.Checkpoints}}}
	spec := object{"containers": []object{container}}
	if hasBucket(c.Checkpoints) {
		addComponent("checkpoints")
		env, err := c.allowEndpoint(k, "mp-checkpoints")
		if err != nil {
			return err
		}
		container["env"] = append(container["env"].([]object), env...)
	} else {
		container["env"] = []object{{"name": "MP_CHECKPOINTS", "value": "/checkpoints"}}
		container["volumeMounts"] = []object{{"name": "checkpoints", "mountPath": "/checkpoints"}}
		spec["volumes"] = []object{{"name": "checkpoints", "persistentVolumeClaim": object{"claimName": c.Checkpoints}}}
	}
	return addPatch(k, podPatch("apps/v1", "StatefulSet", "mp-coordinator", spec))
}

// baseOverlay returns the overlay that the settings patch.
func (c Config) baseOverlay() string {
	if c.Overlay == Local {
		return Local
	}
	return GPU
}

// addPatch appends a strategic merge patch to k.
func addPatch(k *types.Kustomization, patch object) error {
	text, err := yaml.Marshal(patch)
	if err != nil {
		return fmt.Errorf("write a patch: %w", err)
	}
	k.Patches = append(k.Patches, types.Patch{Patch: string(text)})
	return nil
}

// podPatch returns a patch for the pod spec of a workload.
func podPatch(apiVersion, kind, name string, podSpec object) object {
	return object{
		"apiVersion": apiVersion, "kind": kind, "metadata": object{"name": name},
		"spec": object{"template": object{"spec": podSpec}},
	}
}

// selectResource returns the target of a JSON patch.
func selectResource(kind, name string) *types.Selector {
	return &types.Selector{ResId: resid.ResId{Gvk: resid.Gvk{Kind: kind}, Name: name}}
}

// coordinatorPatch sets the number of coordinators, their peer list and the worker counts.
func (c Config) coordinatorPatch() object {
	var peers []string
	for _, address := range c.coordinatorAddresses() {
		name, _, _ := strings.Cut(address, ".")
		peers = append(peers, name+"="+address)
	}
	return object{"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": object{"name": "mp-coordinator"}, "spec": object{
		"replicas": c.Coordinators,
		"template": object{"spec": object{"containers": []object{{"name": "coordinator", "env": []object{
			{"name": "MP_PEERS", "value": strings.Join(peers, ",")},
			{"name": "MP_MIN_WORKERS", "value": fmt.Sprint(c.MinWorkers)},
			{"name": "MP_EXPECT_WORKERS", "value": fmt.Sprint(c.Workers)},
		}}}}},
	}}
}

// coordinatorAddresses returns the coordinators' addresses in the headless Service.
func (c Config) coordinatorAddresses() []string {
	var all []string
	for i := range c.Coordinators {
		all = append(all, fmt.Sprintf("mp-coordinator-%d.mp-coordinators:7070", i))
	}
	return all
}

// workerPatch sets the number of workers, the coordinator addresses and the data volume.
func (c Config) workerPatch() object {
	env := []object{{"name": "MP_COORDINATOR", "value": strings.Join(c.coordinatorAddresses(), ",")}}
	return object{"apiVersion": "batch/v1", "kind": "Job", "metadata": object{"name": "mp-worker"}, "spec": object{
		"parallelism": c.numPods(c.Workers), "completions": c.numPods(c.Workers),
		"template": object{"spec": object{
			"containers": []object{{"name": "worker", "env": env}},
			"volumes":    []object{c.dataVolume()},
		}},
	}}
}

// dataVolume returns the volume that holds the dataset.
func (c Config) dataVolume() object {
	claim := defaultClaim
	if !c.dataIsHostPath() && c.Data != "" { // without Data, addDataStore removes the volume
		claim = c.Data
	}
	return object{"name": "data", "persistentVolumeClaim": object{"claimName": claim}}
}

// disruptionBudgetPatch rejects evictions that would leave fewer than MinWorkers.
func (c Config) disruptionBudgetPatch() object {
	return object{
		"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": object{"name": "mp-worker"},
		"spec": object{"minAvailable": c.numPods(c.MinWorkers)},
	}
}

// imageOverride replaces the placeholder image "mp" with Config.Image.
func (c Config) imageOverride() types.Image {
	i := types.Image{Name: "mp"}
	name, digest, _ := strings.Cut(c.Image, "@")
	i.Digest = digest
	if colon := strings.LastIndexByte(name, ':'); colon > strings.LastIndexByte(name, '/') {
		name, i.NewTag = name[:colon], name[colon+1:]
	}
	i.NewName = name
	return i
}
