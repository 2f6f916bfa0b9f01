package deploy

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"sigs.k8s.io/kustomize/api/resmap"
	"sigs.k8s.io/kustomize/kyaml/kio"
	kyaml "sigs.k8s.io/kustomize/kyaml/yaml"
	"sigs.k8s.io/yaml"
)

const podSecurityPrefix = "pod-security.kubernetes.io/"

// Live has objects that exist in the cluster. It is empty if they are unknown.
type Live []*kyaml.RNode

// ReadLive reads a file of manifests in place of the cluster.
func ReadLive(file string) (live Live, err error) {
	text, err := readManifestText(file)
	if err == nil {
		live, err = parseLive(text)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: --installation %s: %w", ErrConfig, file, err)
	}
	return live, nil
}

func parseLive(text []byte) (Live, error) {
	all, err := kio.FromBytes(text)
	if err != nil {
		return nil, err
	}

	// The accessors of RNode panic on fields of another type.
	for _, o := range all {
		var head struct {
			Kind     string
			Metadata struct{ Labels map[string]string }
			Data     map[string]string
		}
		if err := o.YNode().Decode(&head); err != nil {
			return nil, fmt.Errorf("expected Kubernetes manifests: %w", err)
		}
	}
	return all, nil
}

// HasInstallation reports whether the output of RenderInstallation has been applied.
func (l Live) HasInstallation() bool { return findObject(l, "ConfigMap", installationName) != nil }

// ReadInstallation returns the settings of the installation, which must exist.
func (l Live) ReadInstallation() (i Installation, err error) {
	record := findObject(l, "ConfigMap", installationName).GetDataMap()[installationKey]
	if err := yaml.UnmarshalStrict([]byte(record), &i); err != nil {
		return i, fmt.Errorf("%w: ConfigMap %s: %w; use the version of mp that installed the cluster", ErrConfig, installationName, err)
	}
	if i.Image == "" {
		return i, fmt.Errorf("%w: ConfigMap %s has no settings: apply `mp deploy install` again", ErrConfig, installationName)
	}
	return i, nil
}

// HasJob reports whether a job has the key.
func (l Live) HasJob(key string) bool { return findStatusJob(l, key) != nil }

func findStatusJob(all []*kyaml.RNode, key string) *kyaml.RNode {
	return findObject(all, "Job", "mp-submit-"+key)
}

// checkKey rejects the key of another job. The API server would reject only the status Job, and resize that job's workers.
func (l Live) checkKey(rendered resmap.ResMap, key string) error {
	if !l.HasJob(key) {
		return nil
	}
	existing := readPod(findStatusJob(l, key))
	wanted := readPod(findStatusJob(rendered.ToRNodeSlice(), key))
	for _, volume := range []string{"job", "data"} { // the name of the former has a hash of the job file
		if existing.findVolumeSource(volume) != wanted.findVolumeSource(volume) {
			return fmt.Errorf("%w: --job-key %s belongs to a job with another --%s: choose another key", ErrConfig, key, volume)
		}
	}
	return nil
}

// countGPUsPerPod returns the number of workers in each existing pod of a key, or 0.
func (l Live) countGPUsPerPod(key string) (workers int) {
	for _, o := range l {
		if o.GetLabels()[jobKeyLabel] != key {
			continue
		}
		for _, port := range readPod(o).findContainer("worker").Ports {
			if strings.HasPrefix(port.Name, "ring") {
				workers++
			}
		}
		if workers > 0 {
			break
		}
	}
	return workers
}

// Preserve copies the fields that applying the manifests must not change into them.
func (l Live) Preserve(rendered resmap.ResMap) (err error) {
	for _, r := range rendered.Resources() {
		existing := findObject(l, r.GetKind(), r.GetName())
		switch {
		case existing == nil:
		case r.GetKind() == "Namespace":
			err = preservePodSecurity(&r.RNode, existing)
		case r.GetKind() == "Job":
			err = preserveTolerations(&r.RNode, existing)
		}
		if err != nil {
			return fmt.Errorf("keep the fields of %s %s: %w", r.GetKind(), r.GetName(), err)
		}
	}
	return nil
}

// preservePodSecurity repeats a namespace's labels, because `kubectl apply` removes those that an earlier apply has set.
func preservePodSecurity(rendered, existing *kyaml.RNode) error {
	labels := existing.GetLabels()
	maps.DeleteFunc(labels, func(name, _ string) bool { return !strings.HasPrefix(name, podSecurityPrefix) })
	maps.Copy(labels, rendered.GetLabels())
	return rendered.SetLabels(labels)
}

// preserveTolerations keeps those that Kueue has appended to a Job's immutable pod template for a ResourceFlavor, because
// `kubectl apply` replaces the list as a whole.
func preserveTolerations(rendered, existing *kyaml.RNode) error {
	pod := readPod(existing)
	spec := kyaml.Lookup("spec", "template", "spec")
	wanted := readPod(rendered).Tolerations
	if existing.GetLabels()[queueLabel] == "" || len(pod.Tolerations) <= len(wanted) {
		return nil
	}
	if !reflect.DeepEqual(pod.Tolerations[:len(wanted)], wanted) {
		return nil
	}
	tolerations, err := existing.Pipe(spec, kyaml.Lookup("tolerations"))
	if err != nil {
		return err
	}
	return rendered.PipeE(spec, kyaml.SetField("tolerations", tolerations))
}

// ListCoordinatorChanges names the settings in which the rendered coordinators differ from the existing ones.
// It omits values, which may be credentials.
func (l Live) ListCoordinatorChanges(rendered resmap.ResMap) (changes []string) {
	existing := readPod(findObject(l, "StatefulSet", "mp-coordinator")).findContainer("coordinator")
	wanted := readPod(findObject(rendered.ToRNodeSlice(), "StatefulSet", "mp-coordinator")).findContainer("coordinator")
	if existing.Name == "" || wanted.Name == "" {
		return nil
	}

	if existing.Image != wanted.Image {
		changes = append(changes, fmt.Sprintf("image %s instead of %s", wanted.Image, existing.Image))
	}
	if !slices.Equal(existing.Args, wanted.Args) {
		changes = append(changes, "other arguments")
	}

	before := existing.mapVariables()
	after := wanted.mapVariables()
	for _, name := range slices.Sorted(maps.Keys(before)) {
		value, isKept := after[name]
		if !isKept {
			changes = append(changes, "no "+name)
		} else if value != before[name] {
			changes = append(changes, "another "+name)
		}
	}
	return changes
}
