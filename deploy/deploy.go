// Package deploy renders the Kubernetes manifests of a cluster from the kustomizations in the
// kubernetes directory, which are embedded in the program. Config sets the sizes, storage and
// image; the kustomizations define the rest. The package must not import mp's commands: the
// manifests only name their flags and exit codes, and a test checks that these exist. Start reading
// at Config, then kustomize.go and installation.go. docs/kubernetes.md describes the usage.
package deploy

import (
	"cmp"
	"embed"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/api/resmap"
	"sigs.k8s.io/kustomize/kyaml/filesys"

	"mp/internal/badinput"
	"mp/internal/perm"
)

// ErrConfig is wrapped by errors for an invalid Config.
var ErrConfig = badinput.New("invalid deployment")

//go:embed kubernetes
var tree embed.FS

// Directory and file names of the embedded tree and of the generated kustomizations.
const (
	treeDir           = "kubernetes"
	overlayDir        = "overlays"
	componentDir      = "components"
	clusterDir        = "cluster"
	settingsDir       = "settings" // inside clusterDir, as are the next two
	assembledDir      = "assembled"
	patchedDir        = "patched"
	kustomizationFile = "kustomization.yaml"
)

// Render returns the manifests of a cluster, in the order in which they can be applied.
func Render(c Config) (resmap.ResMap, error) {
	c.patchedEndpoints = c.findPatchedEndpoints()
	files, err := newClusterFS(c)
	if err != nil {
		return nil, err
	}
	if err := c.checkPatchTargets(); err != nil {
		return nil, err
	}
	all, err := kustomizeBuild(files, clusterDir)
	if err != nil && len(c.Patches) > 0 {
		// Without the outer kustomization, the error is only about the patch.
		_, cause := kustomizeBuild(files, path.Join(clusterDir, patchedDir))
		return nil, fmt.Errorf("%w: --patch: %w", ErrConfig, cmp.Or(cause, err))
	}
	if err != nil {
		return nil, err
	}
	return all, checkSizes(all)
}

// Write writes the embedded tree and the cluster's kustomization under dir, replacing existing
// files. It returns the directory to pass to `kubectl apply -k`.
func Write(c Config, dir string) (string, error) {
	c.patchedEndpoints = c.findPatchedEndpoints()
	files, err := newClusterFS(c)
	if err != nil {
		return "", err
	}
	err = files.Walk("/", func(name string, info os.FileInfo, err error) error {
		if err != nil || info.IsDir() {
			return err
		}
		content, err := files.ReadFile(name)
		if err != nil {
			return err
		}
		target := filepath.Join(dir, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(target), perm.Dir); err != nil {
			return err
		}
		return os.WriteFile(target, content, perm.File)
	})
	if err != nil {
		return "", fmt.Errorf("write kustomizations under %s: %w", dir, err)
	}
	return filepath.Join(dir, clusterDir), nil
}

// kustomizeBuild is the equivalent of `kustomize build`.
func kustomizeBuild(files filesys.FileSystem, dir string) (resmap.ResMap, error) {
	resources, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(files, dir)
	if err != nil {
		return nil, fmt.Errorf("build %s: %w", dir, err)
	}
	return resources, nil
}

// newClusterFS returns an in-memory copy of the embedded tree with the cluster's kustomizations
// added.
func newClusterFS(c Config) (filesys.FileSystem, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	files := filesys.MakeFsInMemory()
	err := fs.WalkDir(tree, treeDir, func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := tree.ReadFile(name)
		if err != nil {
			return err
		}
		return files.WriteFile(name[len(treeDir)+1:], content)
	})
	if err != nil {
		return nil, fmt.Errorf("read the tree of kustomizations: %w", err)
	}
	return files, c.writeKustomizations(func(name string, content []byte) error {
		return files.WriteFile(path.Join(clusterDir, name), content)
	})
}
