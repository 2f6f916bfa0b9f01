package deploy

import (
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"sigs.k8s.io/yaml"

	"mp/test/testenv"
)

// listAwkwardWords returns words that YAML reads as another type, or that are at a limit of Kubernetes.
func listAwkwardWords(t *testing.T) []string {
	words := []string{"123", "on", "null", "_1.10-", strings.Repeat("k", 30), strings.Repeat("9", 63), strings.Repeat("a", 62) + ".b"}
	if !testenv.IsLong() {
		return words
	}
	text, err := os.ReadFile("testdata/words.txt")
	if err != nil {
		t.Fatal(err)
	}
	return append(words, strings.Split(strings.TrimSpace(string(text)), "\n")...)
}

// Each word is used wherever Validate accepts it. TestGeneratedInputsAreAccepted in test/kubetest asks a real API server.
func TestAcceptedNamesGiveValidManifests(t *testing.T) {
	for _, word := range listAwkwardWords(t) {
		t.Run(word, func(t *testing.T) {
			c := DefaultConfig(Kueue)
			c.Job = []byte("epochs: 1\n")
			c.Data = "/srv/" + word
			c.Image = "mp:" + word
			if c.Validate() != nil {
				c.Image = defaultImage
			}
			for _, field := range []*string{&c.Namespace, &c.JobKey, &c.Queue, &c.Checkpoints} {
				previous := *field
				*field = word
				if c.Validate() != nil {
					*field = previous
				}
			}
			c.Version = DeriveVersion(c.Image)

			for manifest := range strings.SplitSeq(renderYAML(t, c), "\n---\n") {
				checkManifestNames(t, c, manifest)
			}
		})
	}
}

func checkManifestNames(t *testing.T, c Config, manifest string) {
	// Unlike yaml.Unmarshal, the API server does not convert a number to a string.
	text, err := yaml.YAMLToJSON([]byte(manifest))
	if err != nil {
		t.Fatal(err)
	}
	var o struct {
		Kind     string
		Metadata metav1.ObjectMeta
		Spec     struct {
			batchv1.JobSpec
			ClaimRef corev1.ObjectReference
		}
	}
	if err := json.Unmarshal(text, &o); err != nil {
		t.Fatalf("%v in %.300s", err, text)
	}

	problems := validation.IsDNS1123Subdomain(o.Metadata.Name)
	if o.Kind == "Job" { // the host names of its pods
		problems = validation.IsDNS1123Label(o.Metadata.Name + "-999")
	}
	for _, value := range o.Metadata.Labels {
		problems = append(problems, content.IsLabelValue(value)...)
	}
	if len(problems) > 0 {
		t.Errorf("%s %s: %v", o.Kind, o.Metadata.Name, problems)
	}

	namespace := o.Metadata.Namespace + o.Spec.ClaimRef.Namespace
	if o.Kind == "Namespace" {
		namespace = o.Metadata.Name
	}
	if namespace != c.Namespace {
		t.Errorf("%s %s has namespace %q, want %q", o.Kind, o.Metadata.Name, namespace, c.Namespace)
	}
	if key := o.Spec.Template.Labels[jobKeyLabel]; o.Kind == "Job" && key != c.ResolveJobKey() {
		t.Errorf("the pods of %s have key %q, want %q", o.Metadata.Name, key, c.ResolveJobKey())
	}
}

func TestInputsThatTheAPIServerRejectsAreRefused(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"a number as image":   func(c *Config) { c.Image = "123" },
		"port 0":              func(c *Config) { c.Endpoint = "http://s3:0" },
		"port 65536":          func(c *Config) { c.MLflow = "http://mlflow:65536" },
		"a path in Latin-1":   func(c *Config) { c.Data = "/srv/gr\xf6\xdfe" },
		"a job file of 300KB": func(c *Config) { c.Job = []byte(strings.Repeat("# comment\n", 30_000)) },
	} {
		t.Run(name, func(t *testing.T) {
			c := DefaultConfig(GPU)
			c.Checkpoints = "s3://bucket"
			change(&c)
			if _, err := Render(c); !errors.Is(err, ErrConfig) {
				t.Errorf("got %v, want ErrConfig", err)
			}
		})
	}
}
