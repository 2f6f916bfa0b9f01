package kubetest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"
)

// The API server accepts every rendered cluster twice without warnings, and Pod Security admits its
// pods. JobSet and the Prometheus operator need their CRDs; Kueue uses only labels and annotations.
func TestManifestsAreAccepted(t *testing.T) {
	p := startControlPlane(t, requireEnv(t, "CONTROL_PLANE"))
	p.installCRDs(t, requireEnv(t, "KINDS"))
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "job.yaml"), "model: simplenet\nepochs: 3\n")
	for _, c := range []struct {
		overlay string
		size    string
		full    string // further arguments that enable all options
	}{
		{"local", "--workers", "--data /srv/images --with monitoring,nats"},
		{"gpu", "--gpus", "--data /srv/images --with dra,monitoring,nats"},
		{"kueue", "--gpus", "--data images --with dra,monitoring,nats --data-store s3://bucket/data " +
			"--mlflow http://mlflow --checkpoints s3://bucket/runs --s3-endpoint http://s3.example:9000"},
		{"jobset", "--gpus", "--data images --with dra,monitoring,nats"},
	} {
		for name, args := range map[string]string{
			c.overlay:           "",
			c.overlay + "-full": c.full + " --coordinators 5 --min-workers 2 --job job.yaml",
		} {
			t.Run(name, func(t *testing.T) {
				command := "deploy render --json --image registry.example:5000/a/mp:1.2 --with pod-security --namespace " + name +
					" --overlay " + c.overlay + " " + c.size + " 3 " + args
				list, err := mpOutput(t.Context(), requireEnv(t, "MP"), dir, strings.Fields(command)...)
				if err != nil {
					t.Fatal(err)
				}
				p.apply(t, list)
				p.apply(t, list)
				coordinators := 3
				if args != "" {
					coordinators = 5
				}
				p.waitForPods(t, name, "coordinator", coordinators)
				if c.overlay != "jobset" { // the JobSet controller is not running
					p.waitForPods(t, name, "worker", 3)
				}
			})
		}
	}
	t.Run("invalid resources are rejected", func(t *testing.T) { p.checkRejectsInvalid(t, "local") })
}

// installCRDs applies the CustomResourceDefinitions in dir and waits until they are served.
func (p *controlPlane) installCRDs(t *testing.T, dir string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.yaml"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no CRDs in %s: %v", dir, err)
	}
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		var o unstructured.Unstructured
		if err := yaml.Unmarshal(text, &o.Object); err != nil {
			t.Fatalf("%s: %v", f, err)
		}
		if err := p.applyOne(t.Context(), &o); err != nil {
			t.Fatalf("%s: %v", f, err)
		}
		waitUntil(t, time.Minute, o.GetName()+" is served", func(ctx context.Context) bool {
			list, err := p.api.Discovery().ServerPreferredResources()
			if err != nil {
				return false
			}
			for _, group := range list {
				for _, r := range group.APIResources {
					if g, _, _ := strings.Cut(group.GroupVersion, "/"); r.Name+"."+g == o.GetName() {
						return true
					}
				}
			}
			return false
		})
	}
	p.mapper.Reset()
}

// waitForPods waits until a controller has created n pods of a component.
func (p *controlPlane) waitForPods(t *testing.T, namespace, component string, n int) {
	t.Helper()
	waitUntil(t, time.Minute, fmt.Sprintf("%s has %d pods of the component %s", namespace, n, component), func(ctx context.Context) bool {
		list, err := p.api.CoreV1().Pods(namespace).List(ctx, componentSelector(component))
		return err == nil && len(list.Items) == n
	})
}

// checkRejectsInvalid shows that the API server does validate fields, pod failure policies and pod
// security.
func (p *controlPlane) checkRejectsInvalid(t *testing.T, namespace string) {
	j, err := p.api.BatchV1().Jobs(namespace).Get(t.Context(), workerJobName(t.Context(), p.api, namespace), metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	misspelt := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "batch/v1", "kind": "Job",
		"metadata": map[string]any{"name": j.Name, "namespace": namespace},
		"spec":     map[string]any{"paralelism": int64(3)},
	}}
	monitor := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "monitoring.coreos.com/v1", "kind": "PodMonitor",
		"metadata": map[string]any{"name": "mp-worker", "namespace": namespace},
		"spec":     map[string]any{"selector": map[string]any{}, "podMetricsEndpoint": []any{}},
	}}
	for _, o := range []*unstructured.Unstructured{misspelt, monitor} {
		if err := p.applyOne(t.Context(), o); err == nil {
			t.Errorf("a misspelt field of a %s was accepted", o.GetKind())
		}
	}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "root", Namespace: namespace}, Spec: j.Spec.Template.Spec}
	pod.Spec.SecurityContext = nil
	_, err = p.api.CoreV1().Pods(namespace).Create(t.Context(), pod, metav1.CreateOptions{})
	if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "PodSecurity") {
		t.Errorf("a pod that may run as root: got %v, want a PodSecurity rejection", err)
	}
	again := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "again", Namespace: namespace}, Spec: j.Spec}
	again.Spec.Selector, again.Spec.Template.Labels, again.Spec.Template.Spec.RestartPolicy = nil, nil, corev1.RestartPolicyOnFailure
	if _, err := p.api.BatchV1().Jobs(namespace).Create(t.Context(), again, metav1.CreateOptions{}); !apierrors.IsInvalid(err) {
		t.Errorf("a pod failure policy with restartPolicy OnFailure: got %v, want a rejection", err)
	}
}
