package deploy

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/kustomize/api/resmap"
)

// mustPrint returns a function that converts the results of rendering to YAML.
func mustPrint(t *testing.T) func(resmap.ResMap, error) string {
	return func(all resmap.ResMap, err error) string {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		text, err := all.AsYaml()
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
}

func mustParseLive(t *testing.T, text string) Live {
	t.Helper()
	live, err := parseLive([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return live
}

func wantTexts(t *testing.T, manifests string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(manifests, text) {
			t.Errorf("the manifests lack %q", text)
		}
	}
}

func TestJobOnAnInstallation(t *testing.T) {
	patches, err := readPatchFile(t, selectorPatch)
	if err != nil {
		t.Fatal(err)
	}
	shared := mustPrint(t)(RenderInstallation(Config{
		Overlay: Kueue, Queue: "team", Namespace: "lab", Image: "mp:1", Coordinators: 5, MinWorkers: 1, GPUsPerPod: 4,
		Data: "/srv/a", DataStore: "s3://data", Checkpoints: "s3://runs", Endpoint: "http://s3:9000",
		With: []string{withDRA}, Patches: patches,
	}, "1.0"))
	installation, err := mustParseLive(t, shared).ReadInstallation()
	if err != nil {
		t.Fatal(err)
	}
	config := Config{Workers: 3, MinWorkers: 1, JobKey: "a", Job: []byte("epochs: 1\n")}
	job := mustPrint(t)(installation.RenderJob(config, nil))

	t.Run("has only its own namespaced objects", func(t *testing.T) {
		var kinds []string
		for _, o := range mustParseLive(t, job) {
			kinds = append(kinds, o.GetKind())
			if o.GetLabels()[jobKeyLabel] != "a" {
				t.Errorf("%s lacks the key", o.GetName())
			}
		}
		slices.Sort(kinds)
		if got := strings.Join(kinds, " "); got != "ConfigMap ConfigMap Job Job PodDisruptionBudget ResourceClaimTemplate" {
			t.Errorf("got %s", got)
		}
	})
	t.Run("finds everything else installed", func(t *testing.T) {
		c := parseCluster(t, "both", []byte(shared+"---\n"+job))
		c.checkReferences()
		c.checkSecrets()
		wantTexts(t, shared, "port: ring-2\n")
	})
	t.Run("inherits the settings", func(t *testing.T) {
		wantTexts(t, job, "namespace: lab\n", "image: mp:1\n", "queue-name: team\n", "mp-coordinator-4.", "claimName: mp-data\n",
			"s3://data\n", "http://s3:9000\n", "pool: a100\n", "count: 3\n")
	})
	t.Run("lets its only pod be evicted", func(t *testing.T) { wantTexts(t, job, "minAvailable: 0\n") })
	t.Run("scales after Kueue has added a toleration", func(t *testing.T) {
		const last = "key: nvidia.com/gpu\n        operator: Exists\n"
		admitted := strings.Replace(job, last, last+"      - {key: spot, operator: Exists}\n", 1)
		larger := config
		larger.Workers = 12
		scaled := mustPrint(t)(installation.RenderJob(larger, mustParseLive(t, admitted)))
		wantTexts(t, scaled, "key: spot\n", "parallelism: 4\n", "minAvailable: 1\n")
	})

	sharedPatch, err := readPatchFile(t, "{kind: StatefulSet, metadata: {name: mp-coordinator}, spec: {replicas: 1}}")
	if err != nil {
		t.Fatal(err)
	}
	for want, change := range map[string]func(*Config){
		"choose another key":            func(c *Config) { c.Job = []byte("epochs: 2\n") },
		"only the installation":         func(c *Config) { c.Data = "/srv/b" },
		"network policies allow 16":     func(c *Config) { c.GPUsPerPod = 32 },
		"no object matches StatefulSet": func(c *Config) { c.Patches = sharedPatch },
	} {
		t.Run(want, func(t *testing.T) {
			other := config
			change(&other)
			_, err := installation.RenderJob(other, mustParseLive(t, job))
			if !errors.Is(err, ErrConfig) {
				t.Fatalf("got %v, want ErrConfig", err)
			}
			if !strings.Contains(err.Error(), want) {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestPodSecurityChangesOnlyOnRequest(t *testing.T) {
	const enforce = podSecurityPrefix + "enforce"
	live := mustParseLive(t, "{kind: Namespace, metadata: {name: mp, labels: {"+enforce+": baseline}}}")
	for name, test := range map[string]struct {
		with []string
		want map[string]string
	}{
		"by default": {want: map[string]string{enforce: "baseline"}},
		"on request": {
			with: []string{withPodSecurity},
			want: map[string]string{enforce: "restricted", podSecurityPrefix + "audit": "restricted", podSecurityPrefix + "warn": "restricted"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := DefaultConfig(GPU)
			c.With = test.with
			all, err := Render(c)
			if err != nil {
				t.Fatal(err)
			}
			if err := live.Preserve(all); err != nil {
				t.Fatal(err)
			}

			got := findObject(all.ToRNodeSlice(), "Namespace", "mp").GetLabels()
			maps.DeleteFunc(got, func(label, _ string) bool { return strings.HasPrefix(label, "app.") })
			if !maps.Equal(got, test.want) {
				t.Errorf("got %v, want %v", got, test.want)
			}
		})
	}
}

// An installation that is read has an image, and no file makes a lookup panic.
func FuzzReadInstallation(f *testing.F) {
	f.Add("{kind: ConfigMap, metadata: {name: mp-installation}, data: {installation.yaml: 'image: mp'}}")
	f.Add("{kind: ConfigMap, metadata: [name]}")
	f.Fuzz(func(t *testing.T, text string) {
		live, _ := parseLive([]byte(text))
		live.countGPUsPerPod("")
		if !live.HasInstallation() {
			return
		}
		if i, err := live.ReadInstallation(); err == nil && i.Image == "" {
			t.Error("got no image and no error")
		}
	})
}
