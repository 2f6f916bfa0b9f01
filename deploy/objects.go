package deploy

import (
	"encoding/json"
	"fmt"

	"sigs.k8s.io/kustomize/api/resmap"
	kyaml "sigs.k8s.io/kustomize/kyaml/yaml"
)

const componentLabel = "app.kubernetes.io/component"

// maxObjectBytes limits a manifest as JSON. `kubectl apply` copies it into the annotations, which hold 256 KiB.
const maxObjectBytes = 255 << 10

// podSummary has the fields of a pod template that this package reads. The full types would link k8s.io/api into mp.
type podSummary struct {
	Containers  []containerSummary
	Tolerations []object
	Volumes     []struct {
		Name                  string
		ConfigMap             struct{ Name string }
		PersistentVolumeClaim struct{ ClaimName string }
	}
}

type containerSummary struct {
	Name  string
	Image string
	Args  []string
	Env   []struct{ Name, Value string }
	Ports []struct{ Name string }
}

// findObject returns nil if there is no such object.
func findObject(all []*kyaml.RNode, kind, name string) *kyaml.RNode {
	for _, o := range all {
		if o.GetKind() == kind && o.GetName() == name {
			return o
		}
	}
	return nil
}

// readPod returns the pod template of a Job or StatefulSet, which may be nil. Invalid fields stay empty.
func readPod(workload *kyaml.RNode) (pod podSummary) {
	spec, err := workload.Pipe(kyaml.Lookup("spec", "template", "spec"))
	if err != nil || spec == nil {
		return pod
	}
	if text, err := spec.MarshalJSON(); err == nil {
		_ = json.Unmarshal(text, &pod)
	}
	return pod
}

func (p podSummary) findContainer(name string) containerSummary {
	for _, c := range p.Containers {
		if c.Name == name {
			return c
		}
	}
	return containerSummary{}
}

// findVolumeSource returns the name of a volume's ConfigMap or claim, or "".
func (p podSummary) findVolumeSource(name string) string {
	for _, v := range p.Volumes {
		if v.Name == name {
			return v.ConfigMap.Name + v.PersistentVolumeClaim.ClaimName
		}
	}
	return ""
}

// mapVariables returns the environment. A variable with valueFrom is empty.
func (c containerSummary) mapVariables() map[string]string {
	env := map[string]string{}
	for _, e := range c.Env {
		env[e.Name] = e.Value
	}
	return env
}

// removeObjects removes the objects for which isUnwanted is true.
func removeObjects(all resmap.ResMap, isUnwanted func(*kyaml.RNode) bool) error {
	for _, r := range all.Resources() {
		if !isUnwanted(&r.RNode) {
			continue
		}
		if err := all.Remove(r.CurId()); err != nil {
			return err
		}
	}
	return nil
}

// checkSizes rejects objects that are too large for `kubectl apply`.
func checkSizes(all resmap.ResMap) error {
	for _, r := range all.Resources() {
		text, err := r.MarshalJSON()
		if err != nil {
			return err
		}
		if len(text) > maxObjectBytes {
			return fmt.Errorf("%w: %s %s has %d bytes, and kubectl can apply %d: shorten the job file or the patches",
				ErrConfig, r.GetKind(), r.GetName(), len(text), maxObjectBytes)
		}
	}
	return nil
}
