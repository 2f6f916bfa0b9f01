package deploy

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"sigs.k8s.io/kustomize/api/types"
	"sigs.k8s.io/kustomize/kyaml/kio"
	kyaml "sigs.k8s.io/kustomize/kyaml/yaml"
	"sigs.k8s.io/yaml"

	"mp/internal/bounded"
	"mp/internal/textfile"
)

// maxFileBytes limits the size of a file of patches or manifests. The API server accepts no object that is much larger.
const maxFileBytes = 1 << 20

var errPatchFormat = errors.New("expected a strategic merge patch with kind and metadata.name, or a list `patches:` as in kustomization.yaml")

// ReadPatches reads a file for Config.Patches. Each of its YAML documents is a strategic merge patch, or has the field
// `patches` of a kustomization.
func ReadPatches(file string) (all []types.Patch, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("%w: --patch %s: %w", ErrConfig, file, err)
		}
	}()

	text, err := readManifestText(file)
	if err != nil {
		return nil, err
	}
	documents, err := kio.FromBytes(text)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errPatchFormat, err)
	}

	for _, document := range documents {
		patches, err := parsePatches(document, filepath.Dir(file))
		if err != nil {
			return nil, err
		}
		all = append(all, patches...)
	}
	if len(all) == 0 {
		return nil, errPatchFormat
	}
	return all, nil
}

func readManifestText(file string) ([]byte, error) {
	content, err := bounded.ReadFile(file, maxFileBytes)
	if err != nil {
		return nil, err
	}
	text, err := textfile.Decode(content)
	return []byte(text), err
}

// parsePatches returns the patches of one document, each inline and with a target. Paths are relative to dir.
func parsePatches(document *kyaml.RNode, dir string) (all []types.Patch, err error) {
	text, err := document.String()
	if err != nil {
		return nil, err
	}
	if document.Field("patches") == nil {
		return targetByName(text)
	}

	var list struct {
		types.TypeMeta
		Patches []types.Patch `json:"patches"`
	}
	if err := yaml.UnmarshalStrict([]byte(text), &list); err != nil {
		return nil, fmt.Errorf("%w; for more than patches, build on the kustomization that --out writes", err)
	}

	for _, p := range list.Patches {
		if p.Path != "" && p.Patch == "" {
			content, err := readManifestText(filepath.Join(dir, p.Path))
			if err != nil {
				return nil, err
			}
			p.Path = ""
			p.Patch = string(content)
		}
		targeted := []types.Patch{p}
		if p.Target == nil {
			if targeted, err = targetByName(p.Patch); err != nil {
				return nil, err
			}
		}
		all = append(all, targeted...)
	}
	return all, nil
}

// targetByName gives each strategic merge patch in text the target that it names, so that it applies in any namespace.
func targetByName(text string) (all []types.Patch, err error) {
	documents, err := kio.FromBytes([]byte(text))
	if err != nil || len(documents) == 0 {
		return nil, errPatchFormat
	}
	for _, d := range documents {
		var head struct {
			Kind     string
			Metadata struct{ Name string }
		}
		patch, err := d.String()
		if err == nil {
			err = yaml.Unmarshal([]byte(patch), &head)
		}
		if err != nil || head.Kind == "" || head.Metadata.Name == "" {
			return nil, errPatchFormat
		}
		all = append(all, types.Patch{Target: selectResource(head.Kind, head.Metadata.Name), Patch: patch})
	}
	return all, nil
}

// NewRuntimeClassPatch returns the patch with which the workers' pods use a RuntimeClass.
func NewRuntimeClassPatch(class string) (types.Patch, error) {
	if !dnsLabel.MatchString(class) {
		return types.Patch{}, fmt.Errorf("%w: invalid --runtime-class %q: specify a RuntimeClass, such as nvidia", ErrConfig, class)
	}
	var k types.Kustomization
	addOperations(&k, selectResource("Job", "mp-worker"), setField("/spec/template/spec/runtimeClassName", class))
	return k.Patches[0], nil
}

// inspectPatches sets the fields of c that depend on the result of its Patches. It leaves errors to the final build.
func (c *Config) inspectPatches() {
	mayMatter := func(p types.Patch) bool {
		return strings.Contains(p.Patch, "://") || strings.Contains(p.Patch, "-topology")
	}
	if !slices.ContainsFunc(c.Patches, mayMatter) {
		return
	}
	files, err := newClusterFS(*c)
	if err != nil {
		return
	}
	patched, err := kustomizeBuild(files, path.Join(clusterDir, patchedDir))
	if err != nil {
		return
	}

	objects := patched.ToRNodeSlice()
	c.patchedEndpoints = c.findPatchedEndpoints(findObject(objects, "StatefulSet", "mp-coordinator"))
	workers := findObject(objects, "Job", "mp-worker")
	c.isInelastic = requestsTopology(workers) && workers.GetAnnotations()[elasticAnnotation] != ""
}

// checkPatchTargets rejects a patch that selects nothing, which Kustomize would ignore. It accepts one for the objects of
// a job even if there is none, so that one file serves all commands.
func (c Config) checkPatchTargets() error {
	if len(c.Patches) == 0 {
		return nil
	}

	c.Job = []byte("{}")
	c.Data = cmp.Or(c.Data, defaultClaim)
	files, err := newClusterFS(c)
	if err != nil {
		return err
	}
	objects, err := kustomizeBuild(files, path.Join(clusterDir, assembledDir))
	if err != nil {
		return err
	}
	if c.installation != nil {
		if err := removeObjects(objects, func(o *kyaml.RNode) bool { return !belongsToJob(o) }); err != nil {
			return err
		}
	}

	var names []string
	for _, r := range objects.Resources() {
		names = append(names, r.GetKind()+"/"+r.GetName())
	}
	for _, p := range c.Patches {
		selected, err := objects.Select(*p.Target)
		if err != nil {
			return fmt.Errorf("%w: --patch: %w", ErrConfig, err)
		}
		if len(selected) == 0 {
			target := strings.TrimSpace(cmp.Or(p.Target.Kind, "*") + "/" + cmp.Or(p.Target.Name, "*") + " " + p.Target.LabelSelector)
			return fmt.Errorf("%w: --patch: no object matches %s; patches apply before names get their suffixes: choose from %s",
				ErrConfig, target, strings.Join(names, ", "))
		}
	}
	return nil
}
