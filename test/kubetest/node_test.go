package kubetest

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
)

// fakeControllers stands in for the StatefulSet, Job and EndpointSlice controllers, so that the pod
// templates can be tested without a control plane.
type fakeControllers struct {
	*fixture
	statefulSet appsv1.StatefulSet
	workerJob   batchv1.Job

	uids int
}

// createPod creates a pod from a template, together with its claims.
func (fc *fakeControllers) createPod(name string, template corev1.PodTemplateSpec, claims ...corev1.PersistentVolumeClaim) {
	fc.t.Helper()
	fc.uids++
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Namespace: namespace, UID: types.UID(fmt.Sprintf("%s-%d", name, fc.uids)), Labels: template.Labels,
		},
		Spec: *template.Spec.DeepCopy(),
	}
	pod.Spec.NodeName = "node-1"
	for _, c := range claims {
		c.Name, c.Namespace = c.Name+"-"+name, namespace
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: strings.TrimSuffix(c.Name, "-"+name), VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: c.Name}}})
		_, _ = fc.api.CoreV1().PersistentVolumeClaims(namespace).Create(fc.t.Context(), &c, metav1.CreateOptions{}) // may already exist
	}
	if _, err := fc.api.CoreV1().Pods(namespace).Create(fc.t.Context(), pod, metav1.CreateOptions{}); err != nil {
		fc.t.Fatal(err)
	}
}

func (fc *fakeControllers) createCoordinator(i int) {
	fc.createPod(fmt.Sprintf("mp-coordinator-%d", i), fc.statefulSet.Spec.Template, fc.statefulSet.Spec.VolumeClaimTemplates...)
}

func (fc *fakeControllers) createWorker(name string) { fc.createPod(name, fc.workerJob.Spec.Template) }

// deleteAndWait deletes a pod and returns its exit code.
func (fc *fakeControllers) deleteAndWait(name string) int {
	fc.t.Helper()
	fc.mu.Lock()
	delete(fc.exitCodes, name)
	fc.mu.Unlock()
	fc.deletePod(name)
	return fc.waitForExit(name)
}

// syncEndpoints updates the EndpointSlices of both coordinator Services until ctx is done.
func (fc *fakeControllers) syncEndpoints(ctx context.Context) {
	api := fc.api.DiscoveryV1().EndpointSlices(namespace)
	for ctx.Err() == nil {
		for _, service := range []string{"mp-coordinators", "mp-coordinator"} {
			s := &discoveryv1.EndpointSlice{ObjectMeta: metav1.ObjectMeta{
				Name: service, Namespace: namespace, Labels: map[string]string{discoveryv1.LabelServiceName: service},
			}}
			for _, p := range fc.runningPods(ctx, "coordinator") {
				ready := service == "mp-coordinators" || len(p.Status.ContainerStatuses) == 1 && p.Status.ContainerStatuses[0].Ready
				s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{
					Addresses: []string{p.Status.PodIP}, Hostname: &p.Name, Conditions: discoveryv1.EndpointConditions{Ready: &ready},
				})
			}
			if _, err := api.Update(ctx, s, metav1.UpdateOptions{}); err != nil {
				_, _ = api.Create(ctx, s, metav1.CreateOptions{}) // the first time
			}
		}
		select {
		case <-time.After(300 * time.Millisecond):
		case <-ctx.Done():
		}
	}
}

// The rendered pods complete a job despite deletions, and its final weights equal those of a single
// worker.
func TestPodsWithoutControlPlane(t *testing.T) {
	requireEnv(t, "MP")
	api := fake.NewClientset(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "kube-node-lease"}})
	fc := &fakeControllers{fixture: newFixture(t, api)}
	ctx, cancel := context.WithCancel(t.Context())
	published := make(chan struct{})
	go func() { defer close(published); fc.syncEndpoints(ctx) }()
	defer func() { cancel(); <-published }()

	epochs, reference := fc.calibrateJob(jobDuration)
	var list, secrets struct{ Items []json.RawMessage }
	rendered := fc.runMP("deploy", "render", "--workers", "2", "--image", firstImage, "--namespace", namespace, "--data", fc.dataset, "--json")
	if err := json.Unmarshal(rendered, &list); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(fc.runMP("deploy", "secrets", "--namespace", namespace, "--json"), &secrets); err != nil {
		t.Fatal(err)
	}
	for _, item := range append(secrets.Items, list.Items...) {
		var head metav1.PartialObjectMetadata
		if err := json.Unmarshal(item, &head); err != nil {
			t.Fatal(err)
		}
		var err error
		switch head.Kind {
		case "Secret":
			var v corev1.Secret
			if err = json.Unmarshal(item, &v); err == nil {
				_, err = api.CoreV1().Secrets(namespace).Create(ctx, &v, metav1.CreateOptions{})
			}
		case "ConfigMap":
			var m corev1.ConfigMap
			if err = json.Unmarshal(item, &m); err == nil {
				_, err = api.CoreV1().ConfigMaps(namespace).Create(ctx, &m, metav1.CreateOptions{})
			}
		case "StatefulSet":
			err = json.Unmarshal(item, &fc.statefulSet)
		case "Job":
			err = json.Unmarshal(item, &fc.workerJob)
		case "PersistentVolume":
			var v corev1.PersistentVolume
			if err = json.Unmarshal(item, &v); err == nil {
				_, err = api.CoreV1().PersistentVolumes().Create(ctx, &v, metav1.CreateOptions{})
			}
		case "PersistentVolumeClaim":
			var c corev1.PersistentVolumeClaim
			if err = json.Unmarshal(item, &c); err == nil {
				c.Status.Phase = corev1.ClaimBound
				_, err = api.CoreV1().PersistentVolumeClaims(namespace).Create(ctx, &c, metav1.CreateOptions{})
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for i := range 3 {
		fc.createCoordinator(i)
	}
	fc.waitForCoordinators()
	submit := append([]string{"submit", "--json"}, jobFlags(epochs)...)
	if out, code, err := fc.node.Exec(ctx, "mp-coordinator-1", submit...); err != nil || code != 0 {
		t.Fatalf("submit: %d, %v, %s", code, err, out)
	}
	fc.createWorker("mp-worker-0")
	fc.createWorker("mp-worker-1")
	fc.waitForProgress(2, "the start")
	if code := fc.deleteAndWait("mp-worker-1"); code != 85 {
		t.Errorf("a deleted worker exited with %d, want 85", code)
	}
	fc.createWorker("mp-worker-1-again")
	fc.waitForProgress(2, "the deletion of a worker")
	for i := range 3 { // includes the leader; each returns with its name and volume but a new address
		if code := fc.deleteAndWait(fmt.Sprintf("mp-coordinator-%d", i)); code != 0 {
			t.Errorf("coordinator %d exited with %d, want 0", i, code)
		}
		fc.createCoordinator(i)
		fc.waitForCoordinators()
	}
	fc.waitForProgress(2, "the restart of every coordinator")
	waitUntil(t, jobTimeout, "the workers have finished the job", func(ctx context.Context) bool { return len(fc.runningPods(ctx, "worker")) == 0 })
	for _, name := range []string{"mp-worker-0", "mp-worker-1-again"} {
		if code := fc.waitForExit(name); code != 0 {
			t.Errorf("%s exited with %d after the job, want 0", name, code)
		}
	}
	end, ok := fc.showJob(ctx)
	if !ok || end.Job.State != "done" || end.Job.Outcome.SHA256 != reference.SHA256 {
		t.Errorf("got state %s and weights %s, want done and %s", end.Job.State, end.Job.Outcome.SHA256, reference.SHA256)
	}
	bad := *fc.workerJob.Spec.Template.DeepCopy()
	bad.Spec.Containers[0].Args = append(bad.Spec.Containers[0].Args, "--data=/nowhere")
	fc.createPod("bad", bad)
	if code := fc.waitForExit("bad"); code != 64 {
		t.Errorf("a worker without a dataset exited with %d, want 64", code)
	}
}
