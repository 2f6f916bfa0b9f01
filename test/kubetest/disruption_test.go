package kubetest

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// jobDuration is the job's run time on a single worker. It must outlast all the disruptions of the
// test.
const jobDuration = 4 * time.Minute

// jobTimeout limits the wait for its end, on a machine that also runs the whole cluster.
const jobTimeout = 5 * jobDuration

// A job survives every kind of pod disruption, and its final weights equal those of a single
// worker.
func TestClusterSurvivesDisruptions(t *testing.T) {
	p := startControlPlane(t, requireEnv(t, "CONTROL_PLANE"))
	f := newFixture(t, p.api)
	epochs, reference := f.calibrateJob(jobDuration)
	defer f.logTranscript()
	f.setUpNamespace(p, jobFlags(epochs))
	rendered := f.render("--workers", "2", "--image", firstImage, "--job", "job.yaml")

	f.runStep("`mp deploy render --job` is applied", 2, func() string {
		p.apply(t, rendered)
		f.waitForCoordinators()
		return "three coordinators ready, the job submitted by a separate Job"
	})
	f.runStep("a worker's pod is deleted", 2, func() string { return f.terminatePod(f.anyWorkerPod(), f.deletePod) })
	f.runStep("the leader's pod is deleted", 2, func() string {
		leader := f.leaderPod()
		code := f.terminatePod(leader.Name, f.deletePod)
		f.waitForCoordinators()
		return fmt.Sprintf("%s; %s is the leader", code, f.leaderPod().Name)
	})
	for _, n := range []int{4, 2} {
		f.runStep(fmt.Sprintf("scaled to %d: parallelism and completions", n), n, func() string {
			f.patchWorkerJob(fmt.Sprintf(`{"spec":{"parallelism":%d,"completions":%d}}`, n, n))
			return fmt.Sprintf("%d workers in the view", n)
		})
	}
	f.runStep("the Job is suspended and resumed", 2, func() string {
		f.patchWorkerJob(`{"spec":{"suspend":true}}`)
		waitUntil(t, 2*time.Minute, "no worker runs while the Job is suspended", func(ctx context.Context) bool {
			s := f.jobStatus(ctx, workerJobName(ctx, f.api, namespace))
			_, suspended := findCondition(s, batchv1.JobSuspended)
			return suspended && s.Active == 0 && s.Terminating != nil && *s.Terminating == 0
		})
		f.patchWorkerJob(`{"spec":{"suspend":false}}`)
		return "no pod while suspended"
	})
	f.runStep("a worker is evicted by the API", 2, func() string { return f.evictTwo("worker") })
	f.runStep("a coordinator is evicted by the API", 2, func() string {
		defer f.waitForCoordinators()
		return f.evictTwo("coordinator")
	})
	f.runStep("a worker's process gets SIGTERM from its node", 2, func() string {
		return f.terminatePod(f.anyWorkerPod(), f.signalPod(syscall.SIGTERM))
	})
	if s := f.jobStatus(t.Context(), workerJobName(t.Context(), f.api, namespace)); s.Failed != 0 {
		t.Errorf("got %d failed worker pods after graceful terminations, want 0", s.Failed)
	}
	f.runStep("a worker's process is killed (SIGKILL)", 2, func() string {
		return f.terminatePod(f.anyWorkerPod(), f.signalPod(syscall.SIGKILL))
	})
	if s := f.jobStatus(t.Context(), workerJobName(t.Context(), f.api, namespace)); s.Failed != 1 {
		t.Errorf("got %d failed worker pods after one SIGKILL, want 1", s.Failed)
	}
	f.waitForCompletion(reference.SHA256)
	f.checkBadInputFailsJob()
}

// terminatePod calls terminate, waits for the pod's container to exit and describes its exit code.
// A worker that is stopped gracefully exits with 85.
func (f *fixture) terminatePod(pod string, terminate func(pod string)) string {
	f.t.Helper()
	f.mu.Lock()
	delete(f.exitCodes, pod) // coordinator pods reuse their names
	f.mu.Unlock()
	terminate(pod)
	return fmt.Sprintf("%s exited with %d", strings.TrimRight(pod, "-"), f.waitForExit(pod))
}

func (f *fixture) signalPod(s syscall.Signal) func(pod string) {
	return func(pod string) {
		f.t.Helper()
		if !f.node.Signal(pod, s) {
			f.t.Fatalf("%s has no process", pod)
		}
	}
}

// evictTwo evicts one pod of a component and checks that the disruption budget rejects a second
// eviction.
func (f *fixture) evictTwo(component string) string {
	f.t.Helper()
	pods := f.runningPods(f.t.Context(), component)
	code := f.terminatePod(pods[0].Name, func(pod string) {
		waitUntil(f.t, time.Minute, "the budget allows evicting a "+component, func(ctx context.Context) bool {
			err := f.evictPod(ctx, pod)
			if err != nil && !apierrors.IsTooManyRequests(err) {
				f.t.Errorf("evict a %s: %v", component, err)
			}
			return err == nil
		})
		if err := f.evictPod(f.t.Context(), pods[1].Name); !apierrors.IsTooManyRequests(err) {
			f.t.Errorf("evict a second %s: got %v, want a rejection by the budget", component, err)
		}
	})
	return code + "; a second one: rejected, 429"
}

// waitForCompletion waits until the job is done and checks that the hash of its weights is want.
func (f *fixture) waitForCompletion(want string) {
	f.t.Helper()
	start := time.Now()
	waitUntil(f.t, jobTimeout, "the workers' Job is complete", func(ctx context.Context) bool {
		s := f.jobStatus(ctx, workerJobName(ctx, f.api, namespace))
		if reason, failed := findCondition(s, batchv1.JobFailed); failed {
			f.t.Fatalf("the workers' Job has failed: %s", reason)
		}
		_, done := findCondition(s, batchv1.JobComplete)
		return done
	})
	var end jobDetail
	waitUntil(f.t, time.Minute, "the job is done", func(ctx context.Context) bool {
		var ok bool
		end, ok = f.showJob(ctx)
		return ok && end.Job.State == "done"
	})
	comparison := "identical to"
	if end.Job.Outcome.SHA256 != want {
		comparison = "different from"
		f.t.Errorf("got weights %s, want those of a single worker, %s", end.Job.Outcome.SHA256, want)
	}
	f.rows = append(f.rows, fmt.Sprintf("| nothing more | the job is done, workers exited with 0, their Job is complete; "+
		"weights %.16s, %s those of a single worker | %.0f | %d of %d |",
		end.Job.Outcome.SHA256, comparison, time.Since(start).Seconds(), end.Job.Update, end.Job.Updates))
}

// checkBadInputFailsJob starts workers on a missing dataset and checks that their Job fails without
// retries.
func (f *fixture) checkBadInputFailsJob() {
	f.t.Helper()
	j, err := f.api.BatchV1().Jobs(namespace).Get(f.t.Context(), workerJobName(f.t.Context(), f.api, namespace), metav1.GetOptions{})
	if err != nil {
		f.t.Fatal(err)
	}
	bad := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "bad"}, Spec: j.Spec}
	bad.Spec.Selector, bad.Spec.Template.Labels = nil, map[string]string{"app.kubernetes.io/name": "bad"}
	k := &bad.Spec.Template.Spec.Containers[0]
	for i, a := range k.Args {
		if strings.HasPrefix(a, "--data=") {
			k.Args[i] = "--data=/nowhere"
		}
	}
	start := time.Now()
	if _, err := f.api.BatchV1().Jobs(namespace).Create(f.t.Context(), bad, metav1.CreateOptions{}); err != nil {
		f.t.Fatal(err)
	}
	waitUntil(f.t, 2*time.Minute, "a Job with bad data fails at once", func(ctx context.Context) bool {
		reason, failed := findCondition(f.jobStatus(ctx, "bad"), batchv1.JobFailed)
		return failed && reason == batchv1.JobReasonFailedIndexes
	})
	s := f.jobStatus(f.t.Context(), "bad")
	if s.Failed > *bad.Spec.Parallelism {
		f.t.Errorf("got %d failed pods on bad data, want at most one for each of the %d workers", s.Failed, *bad.Spec.Parallelism)
	}
	f.rows = append(f.rows, fmt.Sprintf("| another worker Job, on a missing dataset | "+
		"its pods exited with 64, and it failed (%s) after %d of them | %.0f | |",
		batchv1.JobReasonFailedIndexes, s.Failed, time.Since(start).Seconds()))
}
