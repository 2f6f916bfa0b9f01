package kubetest

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == ContainerInitArg {
		RunContainerInit()
	}
	os.Setenv("KUBECONFIG", os.DevNull) // `mp deploy` would read the developer's cluster
	if os.Getenv("MP") != "" {          // otherwise every test is skipped
		if err := EnterNetworkNamespace(); err != nil {
			fmt.Fprintf(os.Stderr, "create a network namespace (requires root): %v\n", err)
			os.Exit(1)
		}
	}
	os.Exit(m.Run())
}

// namespace contains all resources of a test.
const namespace = "mp"

// The node's images and GPUs.
const (
	firstImage = "registry/mp:1"
	nextImage  = "registry/mp:2" // a different version of mp
	nodeGPUs   = 8
)

// fixture is a simulated node attached to a control plane, with helpers for the mp cluster that
// runs on it.
type fixture struct {
	t       *testing.T
	api     kubernetes.Interface
	node    *Node
	root    string
	mp      string
	dataset string
	rows    []string // rows of the transcript

	mu        sync.Mutex
	exitCodes map[string]int // by pod name
}

// requireEnv returns a variable that make kube-check sets, or skips the test.
func requireEnv(t *testing.T, name string) string {
	t.Helper()
	value := os.Getenv(name)
	if value == "" {
		t.Skipf("%s is not set: make kube-check sets it", name)
	}
	return value
}

// newFixture starts the node.
func newFixture(t *testing.T, api kubernetes.Interface) *fixture {
	t.Helper()
	root, err := os.MkdirTemp("", "kubetest-")
	if err != nil {
		t.Fatal(err)
	}
	f := &fixture{t: t, api: api, root: root, mp: requireEnv(t, "MP"), exitCodes: map[string]int{}}
	images := map[string]string{firstImage: requireEnv(t, "IMAGE"), nextImage: os.Getenv("NEXT_IMAGE")}
	gpus := GPUs{Count: nodeGPUs, SimulatorDir: os.Getenv("PRETEND"), TorchLibDir: os.Getenv("TORCH_LIB")}
	log := func(format string, args ...any) {
		t.Logf(format, args...)
		if format == exitLogFormat {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.exitCodes[args[0].(string)] = args[1].(int)
		}
	}
	f.node = NewNode(Config{
		API: api, Name: "node-1", Namespace: namespace, Root: root, Images: images, GPUs: gpus, Program: "/usr/bin/mp", Log: log,
	})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	waitUntil(t, time.Minute, "the node lease namespace exists", func(ctx context.Context) bool {
		_, err := api.CoreV1().Namespaces().Get(ctx, "kube-node-lease", metav1.GetOptions{})
		return err == nil
	})
	go func() { done <- f.node.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("node: %v", err)
		}
		if t.Failed() {
			logs, _ := filepath.Glob(filepath.Join(root, "logs", "*.log"))
			for _, log := range logs {
				t.Logf("end of %s:\n%s", filepath.Base(log), tail(log))
			}
		}
		os.RemoveAll(root)
	})
	return f
}

// waitForExit waits until a pod's container has exited and returns its exit code.
func (f *fixture) waitForExit(pod string) (code int) {
	f.t.Helper()
	waitUntil(f.t, 2*time.Minute, pod+" has exited", func(context.Context) bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		var ok bool
		code, ok = f.exitCodes[pod]
		return ok
	})
	return code
}

// runMP runs mp outside any container and returns its standard output.
func (f *fixture) runMP(args ...string) []byte {
	f.t.Helper()
	out, err := mpOutput(f.t.Context(), f.mp, f.root, args...)
	if err != nil {
		f.t.Fatal(err)
	}
	return out
}

// mpOutput runs an mp command in dir and returns its standard output.
func mpOutput(ctx context.Context, mp, dir string, args ...string) ([]byte, error) {
	var errs bytes.Buffer
	cmd := exec.CommandContext(ctx, mp, args...)
	cmd.Stderr, cmd.Dir = &errs, dir
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("mp %s: %w: %s", strings.Join(args, " "), err, errs.String())
	}
	return out, nil
}

// jobFlags returns the flags of a small CPU job.
func jobFlags(epochs int) []string {
	return []string{
		"--model", "simplenet", "--image-size", "32", "--epochs", fmt.Sprint(epochs),
		"--batch-size", "64", "--seed", "7", "--device", "cpu",
	}
}

// trainResult is the output of `mp train --json`.
type trainResult struct {
	Seconds float64 `json:"seconds"`
	SHA256  string  `json:"sha256"`
}

// trainReference trains the job on a single worker.
func (f *fixture) trainReference(epochs int) (o trainResult) {
	f.t.Helper()
	out := f.runMP(append([]string{"train", f.dataset, "--workers", "1", "--http", "none", "--json"}, jobFlags(epochs)...)...)
	if err := json.Unmarshal(out, &o); err != nil || o.SHA256 == "" {
		f.t.Fatalf("single-worker run: %v in %s", err, out)
	}
	return o
}

// createDataset generates and packs a synthetic dataset.
func (f *fixture) createDataset() {
	f.t.Helper()
	f.dataset = filepath.Join(f.root, "images")
	f.runMP("data", "synth", f.dataset, "--classes", "4", "--train-images", "4096", "--val-images", "256")
	f.runMP("data", "pack", f.dataset)
}

// setUpNamespace creates the prerequisites of `mp deploy render`: the namespace, its secrets and a
// job file with the given flags.
func (f *fixture) setUpNamespace(p *controlPlane, flags []string) {
	f.t.Helper()
	ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}}
	if _, err := p.api.CoreV1().Namespaces().Create(f.t.Context(), ns, metav1.CreateOptions{}); err != nil {
		f.t.Fatal(err)
	}
	p.apply(f.t, f.runMP("deploy", "secrets", "--namespace", namespace, "--json"))
	var file strings.Builder
	for pair := range slices.Chunk(flags, 2) {
		fmt.Fprintf(&file, "%s: %s\n", strings.TrimPrefix(pair[0], "--"), pair[1])
	}
	writeFile(f.t, filepath.Join(f.root, "job.yaml"), file.String())
}

// render returns the manifests of a cluster.
func (f *fixture) render(flags ...string) []byte {
	f.t.Helper()
	return f.runMP(append([]string{"deploy", "render", "--namespace", namespace, "--data", f.dataset, "--json"}, flags...)...)
}

// calibrateJob selects the dataset, $DATA or a synthetic one, and the number of epochs that takes a
// single worker the given duration. It also returns that worker's result.
func (f *fixture) calibrateJob(duration time.Duration) (epochs int, reference trainResult) {
	f.t.Helper()
	if f.dataset = os.Getenv("DATA"); f.dataset == "" {
		f.createDataset()
	}
	one := f.trainReference(1)
	epochs = max(2, int(math.Ceil(duration.Seconds()/one.Seconds)))
	reference = f.trainReference(epochs)
	f.t.Logf("single worker: %d epochs in %.0f s, weights %s", epochs, reference.Seconds, reference.SHA256)
	return epochs, reference
}

// componentSelector selects the resources of one component of mp.
func componentSelector(component string) metav1.ListOptions {
	return metav1.ListOptions{LabelSelector: "app.kubernetes.io/name=mp,app.kubernetes.io/component=" + component}
}

// runningPods returns the running pods of a component that are not being deleted.
func (f *fixture) runningPods(ctx context.Context, component string) []corev1.Pod {
	list, err := f.api.CoreV1().Pods(namespace).List(ctx, componentSelector(component))
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(list.Items, func(p corev1.Pod) bool { return p.Status.Phase != corev1.PodRunning || p.DeletionTimestamp != nil })
}

// anyWorkerPod returns the name of a running worker pod.
func (f *fixture) anyWorkerPod() string {
	f.t.Helper()
	all := f.runningPods(f.t.Context(), "worker")
	if len(all) == 0 {
		f.t.Fatal("no worker is running")
	}
	return all[0].Name
}

// countReady returns the number of ready pods of a component.
func (f *fixture) countReady(ctx context.Context, component string) int {
	n := 0
	for _, p := range f.runningPods(ctx, component) {
		if len(p.Status.ContainerStatuses) == 1 && p.Status.ContainerStatuses[0].Ready {
			n++
		}
	}
	return n
}

func (f *fixture) waitForCoordinators() {
	f.t.Helper()
	waitUntil(f.t, 5*time.Minute, "three coordinators are ready", func(ctx context.Context) bool { return f.countReady(ctx, "coordinator") == 3 })
}

// jobDetail is the output of `mp jobs show --json`.
type jobDetail struct {
	Job struct {
		State   string `json:"state"`
		Update  uint64 `json:"update"`
		Updates uint64 `json:"updates"`
		Workers int    `json:"workers"`
		Outcome struct {
			SHA256 string `json:"sha256"`
		} `json:"outcome"`
		Spec struct {
			Precision string `json:"precision"`
		} `json:"spec"`
	} `json:"job"`
	Workers []struct {
		Device string `json:"device"`
		Shards []int  `json:"shards"`
	} `json:"workers"`
}

// showJob runs `mp jobs show` in a coordinator's pod, as kubectl exec would.
func (f *fixture) showJob(ctx context.Context) (j jobDetail, ok bool) {
	for _, p := range f.runningPods(ctx, "coordinator") {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
		out, code, err := f.node.Exec(ctx, p.Name, "jobs", "show", "1", "--json")
		cancel()
		start := strings.Index(out, "{")
		if err != nil || code != 0 || start < 0 {
			continue
		}
		if json.NewDecoder(strings.NewReader(out[start:])).Decode(&j) == nil {
			return j, true
		}
	}
	return j, false
}

// waitForProgress waits until the job makes an update with the given number of workers. after
// describes the preceding disruption.
func (f *fixture) waitForProgress(workers int, after string) (now jobDetail) {
	f.t.Helper()
	before, ok := uint64(0), false
	waitUntil(f.t, 5*time.Minute, fmt.Sprintf("the job continues with %d workers after %s", workers, after), func(ctx context.Context) bool {
		j, responded := f.showJob(ctx)
		if responded && j.Job.State != "running" && j.Job.State != "queued" {
			f.t.Fatalf("the job is %s after %s: want it still running", j.Job.State, after)
		}
		if !responded || f.countReady(ctx, "worker") != workers || j.Job.Workers != workers {
			return false
		}
		if !ok {
			before, ok = j.Job.Update, true
			return false
		}
		now = j
		return j.Job.Update > before
	})
	return now
}

// runStep performs an action on the cluster, waits until the job makes progress, and adds a row to
// the transcript.
func (f *fixture) runStep(what string, workers int, do func() (observation string)) {
	f.t.Helper()
	start := time.Now()
	observation := do()
	j := f.waitForProgress(workers, what)
	f.rows = append(f.rows, fmt.Sprintf("| %s | %s | %.0f | %d of %d |",
		what, observation, time.Since(start).Seconds(), j.Job.Update, j.Job.Updates))
}

// logTranscript logs the actions and observations as a Markdown table.
func (f *fixture) logTranscript() {
	f.t.Logf("transcript\n\n| action | observation | seconds until progress | update |\n|---|---|---|---|\n%s\n",
		strings.Join(f.rows, "\n"))
}

// leaderPod returns the coordinator whose metrics report that it is the leader.
func (f *fixture) leaderPod() corev1.Pod {
	f.t.Helper()
	var leader corev1.Pod
	client := newProbeClient(5 * time.Second)
	waitUntil(f.t, time.Minute, "a leader is elected", func(ctx context.Context) bool {
		for _, p := range f.runningPods(ctx, "coordinator") {
			request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+p.Status.PodIP+":7073/metrics", nil)
			if err != nil {
				return false
			}
			reply, err := client.Do(request)
			if err != nil {
				continue
			}
			text, err := io.ReadAll(reply.Body)
			reply.Body.Close()
			if err == nil && strings.Contains(string(text), "\nmp_coordinator_leads 1") {
				leader = p
				return true
			}
		}
		return false
	})
	return leader
}

// workerJobName returns the name of the newest worker Job, which includes a hash of its image, or
// "" if there is none.
func workerJobName(ctx context.Context, api kubernetes.Interface, namespace string) string {
	list, err := api.BatchV1().Jobs(namespace).List(ctx, componentSelector("worker"))
	if err != nil || len(list.Items) == 0 {
		return ""
	}
	return slices.MaxFunc(list.Items, func(a, b batchv1.Job) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) }).Name
}

// patchWorkerJob applies a JSON merge patch to the workers' Job.
func (f *fixture) patchWorkerJob(what string) {
	f.t.Helper()
	ctx := f.t.Context()
	name := workerJobName(ctx, f.api, namespace)
	if _, err := f.api.BatchV1().Jobs(namespace).Patch(ctx, name, types.MergePatchType, []byte(what), metav1.PatchOptions{}); err != nil {
		f.t.Fatalf("patch the workers' Job with %s: %v", what, err)
	}
}

func (f *fixture) deletePod(pod string) {
	f.t.Helper()
	if err := f.api.CoreV1().Pods(namespace).Delete(f.t.Context(), pod, metav1.DeleteOptions{}); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) evictPod(ctx context.Context, pod string) error {
	eviction := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Name: pod, Namespace: namespace}}
	return f.api.PolicyV1().Evictions(namespace).Evict(ctx, eviction)
}

// jobStatus returns the status of a Job, or the zero value on error.
func (f *fixture) jobStatus(ctx context.Context, name string) batchv1.JobStatus {
	j, err := f.api.BatchV1().Jobs(namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return batchv1.JobStatus{}
	}
	return j.Status
}

// findCondition reports whether a Job condition is true, and returns its reason.
func findCondition(s batchv1.JobStatus, kind batchv1.JobConditionType) (reason string, ok bool) {
	for _, c := range s.Conditions {
		if c.Type == kind && c.Status == corev1.ConditionTrue {
			return c.Reason, true
		}
	}
	return "", false
}
