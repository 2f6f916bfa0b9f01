package deploy

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/kustomize/kyaml/filesys"
	"sigs.k8s.io/yaml"
)

var update = flag.Bool("update", false, "rewrite the golden manifests")

// renderYAML returns the rendered manifests as kubectl receives them.
func renderYAML(t *testing.T, c Config) string {
	t.Helper()
	all, err := Render(c)
	if err != nil {
		t.Fatal(err)
	}
	text, err := all.AsYaml()
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// firstDifference returns the lines of got around the first one that differs from want.
func firstDifference(got, want string) string {
	a, b := strings.Split(got, "\n"), strings.Split(want, "\n")
	for i := range a {
		if i >= len(b) || a[i] != b[i] {
			return strings.Join(a[max(0, i-3):min(i+3, len(a))], "\n")
		}
	}
	return "the end"
}

// normalizeManifests parses manifests and sorts their environment variables and volumes.
func normalizeManifests(t *testing.T, text string) []any {
	t.Helper()
	var all []any
	for item := range strings.SplitSeq(text, "\n---\n") {
		var object any
		if err := yaml.Unmarshal([]byte(item), &object); err != nil {
			t.Fatal(err)
		}
		sortEnvAndVolumes(object)
		all = append(all, object)
	}
	return all
}

func sortEnvAndVolumes(value any) {
	switch of := value.(type) {
	case []any:
		for _, item := range of {
			sortEnvAndVolumes(item)
		}
	case map[string]any:
		for key, item := range of {
			if list, ok := item.([]any); ok && (key == "env" || key == "volumes") {
				slices.SortFunc(list, func(a, b any) int { return cmp.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
			}
			sortEnvAndVolumes(item)
		}
	}
}

// The default configuration renders the same manifests as the overlay itself.
func TestRenderMatchesKustomizeBuild(t *testing.T) {
	disk := filesys.MakeFsOnDisk()
	for _, overlay := range Overlays() {
		all, err := kustomizeBuild(disk, filepath.Join(treeDir, overlayDir, overlay))
		if err != nil {
			t.Fatal(err)
		}
		want, err := all.AsYaml()
		if err != nil {
			t.Fatal(err)
		}
		if got := renderYAML(t, DefaultConfig(overlay)); !reflect.DeepEqual(normalizeManifests(t, got), normalizeManifests(t, string(want))) {
			t.Errorf("%s: render differs from kustomize build at\n%s", overlay, firstDifference(got, string(want)))
		}
	}
}

// The written directory builds to the manifests that Render returns.
func TestWriteMatchesRender(t *testing.T) {
	c := DefaultConfig(Kueue)
	c.Workers, c.Namespace, c.Job = 5, "team-b", []byte("model: simplenet\n")
	dir, err := Write(t.Context(), c, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	all, err := kustomizeBuild(filesys.MakeFsOnDisk(), dir)
	if err != nil {
		t.Fatal(err)
	}
	got, err := all.AsYaml()
	if err != nil {
		t.Fatal(err)
	}
	if want := renderYAML(t, c); string(got) != want || !strings.Contains(want, "model: simplenet") {
		t.Errorf("the written directory differs from Render at\n%s", firstDifference(string(got), want))
	}
}

func TestGoldenManifests(t *testing.T) {
	for _, overlay := range Overlays() {
		c := DefaultConfig(overlay)
		c.Namespace, c.Version, c.Workers, c.MinWorkers = "team-a", "1.2", 4, 2
		c.Image = "registry.example/mp:1.2@sha256:" + strings.Repeat("0123456789abcdef", 4)
		c.With, c.Job = []string{withNATS}, []byte("model: scenenet\nepochs: 3\n")
		c.JobData = DataMount
		switch overlay {
		case Local:
			c.Data, c.Coordinators = "/srv/images", 1
		case Kueue:
			c.Queue, c.With = "team-a", []string{withDRA, withMonitoring}
		}
		name := filepath.Join("testdata", overlay+".yaml")
		got := renderYAML(t, c)
		if *update {
			if err := os.WriteFile(name, []byte(got), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		want, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal([]byte(got), want) {
			t.Errorf("%s differs at\n%s\n(go test ./deploy -update rewrites it)", name, firstDifference(got, string(want)))
		}
	}
}

// Every file is embedded, and is referenced by the kustomization in its directory.
func TestAllFilesAreEmbeddedAndReferenced(t *testing.T) {
	err := fs.WalkDir(os.DirFS(treeDir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		if _, err := tree.ReadFile(path.Join(treeDir, name)); err != nil {
			t.Errorf("%s is not embedded", name)
		}
		dir, file := path.Split(name)
		if file == kustomizationFile {
			return nil
		}
		list, err := os.ReadFile(filepath.Join(treeDir, dir, kustomizationFile))
		if err != nil || !strings.Contains(string(list), file) {
			t.Errorf("%s is not referenced by its directory's kustomization (%v)", name, err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestInvalidConfigIsRejected(t *testing.T) {
	for want, change := range map[string]func(*Config){
		"unknown overlay":       func(c *Config) { c.Overlay = "cloud" },
		"namespace":             func(c *Config) { c.Namespace = "Team" },
		"--image is required":   func(c *Config) { c.Image = "" },
		"want NAME":             func(c *Config) { c.Image = "a b" },
		"invalid --job-key":     func(c *Config) { c.JobKey = "My Job" },
		"even number":           func(c *Config) { c.Coordinators = 2 },
		"0 workers":             func(c *Config) { c.Workers = 0 },
		"--min-workers 3":       func(c *Config) { c.MinWorkers = 3 },
		"requires --overlay":    func(c *Config) { c.Queue = "a" },
		"specify a LocalQueue":  func(c *Config) { c.Overlay = Kueue },
		"normalized":            func(c *Config) { c.Data = "/a/../b" },
		"PersistentVolumeClaim": func(c *Config) { c.Data = "a/b" },
		"unknown component":     func(c *Config) { c.With = []string{"x"} },
		"listed twice":          func(c *Config) { c.With = []string{withNATS, withNATS} },
		"divide the 2 workers":  func(c *Config) { c.GPUsPerPod = 3 },
		"needs GPUs":            func(c *Config) { c.Overlay, c.GPUsPerPod = Local, 2 },
		"allocates GPUs":        func(c *Config) { c.Overlay, c.With = Local, []string{withDRA} },
	} {
		c := DefaultConfig(GPU)
		change(&c)
		if _, err := Render(c); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	for _, image := range []string{"mp", "mp:dev", "registry.example/a/mp", "registry:5000/mp:1", "mp@sha256:" + strings.Repeat("a", 64)} {
		c := DefaultConfig(GPU)
		c.Image = image
		if text := renderYAML(t, c); strings.Count(text, "image: "+image+"\n") != 2 {
			t.Errorf("image %s: want it in the coordinator and worker pods", image)
		}
	}
}
