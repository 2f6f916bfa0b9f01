package deploy

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"sigs.k8s.io/kustomize/api/types"
)

const selectorPatch = "apiVersion: batch/v1\nkind: Job\nmetadata: {name: mp-worker}\nspec: {template: {spec: {nodeSelector: {pool: a100}}}}\n"

// readPatchFile reads text as a patch file, next to which selector.yaml has selectorPatch.
func readPatchFile(t *testing.T, text string) ([]types.Patch, error) {
	dir := t.TempDir()
	for name, content := range map[string]string{"patch.yaml": text, "selector.yaml": selectorPatch} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return ReadPatches(filepath.Join(dir, "patch.yaml"))
}

func TestPatchesApply(t *testing.T) {
	page, err := os.ReadFile("../docs/deployment.md")
	if err != nil {
		t.Fatal(err)
	}
	manual := strings.Join(regexp.MustCompile(`(?m)^    patches:\n(      .*\n)+`).FindAllString(string(page), -1), "---\n")
	for name, test := range map[string]struct {
		text, key string
		want      map[string]int // occurrences in the manifests
	}{
		"the manual's": {manual, "a", map[string]int{
			"imagePullSecrets:": 3, "gpu.present": 1, "key: spot": 1, "memory: 200Gi": 1, "storageClassName: fast": 1, "rdma/ib": 1, "port: ring": 0,
		}},
		"by path":            {"kind: Kustomization\npatches: [{path: selector.yaml}]", "a", map[string]int{"pool: a100": 1}},
		"for an omitted job": {selectorPatch + "---\n" + strings.Replace(selectorPatch, "worker", "submit", 1), "", map[string]int{"pool: a100": 1}},
	} {
		t.Run(name, func(t *testing.T) {
			c := DefaultConfig(JobSet)
			c.Namespace, c.Image, c.GPUsPerPod, c.JobKey = "lab", "mp:1", 2, test.key
			if c.Patches, err = readPatchFile(t, test.text); err != nil {
				t.Fatal(err)
			}
			manifests := renderYAML(t, c)
			parseCluster(t, name, []byte(manifests))
			for text, want := range test.want {
				if got := strings.Count(manifests, text); got != want {
					t.Errorf("%q appears %d times, want %d", text, got, want)
				}
			}
		})
	}
}

func TestOnlyWorkersGetTheRuntimeClass(t *testing.T) {
	patch, err := NewRuntimeClassPatch("nvidia")
	if err != nil {
		t.Fatal(err)
	}
	c := DefaultConfig(JobSet)
	c.Namespace, c.Image, c.GPUsPerPod, c.JobKey = "lab", "mp:1", 2, "a"
	c.Patches = []types.Patch{patch}
	manifests := renderYAML(t, c)
	parseCluster(t, "runtime class", []byte(manifests))
	if got := strings.Count(manifests, "runtimeClassName: nvidia"); got != 1 {
		t.Errorf("%d pods have the class, want 1", got)
	}
	if _, err := NewRuntimeClassPatch("No class"); !errors.Is(err, ErrConfig) {
		t.Errorf("got %v for an invalid name, want ErrConfig", err)
	}
}

func TestInvalidPatchesAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"":                               "expected a strategic merge patch",
		"- {op: remove, path: /spec}":    "expected a strategic merge patch",
		"nodeSelector: {a: b}":           "expected a strategic merge patch",
		"patches: []\nimages: []":        `unknown field "images"`,
		"patches: [{path: absent.yaml}]": "absent.yaml",
		strings.Replace(selectorPatch, "worker", "workers", 1):                   "no object matches Job/mp-workers",
		"patches: [{target: {kind: Job}, patch: '- {op: remove, path: /none}'}]": "none",
	} {
		t.Run(want, func(t *testing.T) {
			c := DefaultConfig(GPU)
			var err error
			if c.Patches, err = readPatchFile(t, text); err == nil {
				_, err = Render(c)
			}
			if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		})
	}
}

// Every patch that is read has a target, which checkPatchTargets relies on.
func FuzzReadPatches(f *testing.F) {
	f.Add(selectorPatch)
	f.Add("patches: [{path: selector.yaml}]")
	f.Fuzz(func(t *testing.T, text string) {
		patches, _ := readPatchFile(t, text)
		for _, p := range patches {
			if p.Target == nil {
				t.Errorf("%q has no target", p.Patch)
			}
		}
	})
}
