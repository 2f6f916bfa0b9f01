package kubetest

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"
)

const killSignal = syscall.SIGKILL

// exitLogFormat logs a container's exit, with the pod's name and the exit code. Tests match on it.
const exitLogFormat = "%s exited with %d"

// restartDelay is the delay before a container is restarted.
const restartDelay = time.Second

// podRunner manages the lifecycle of one pod.
type podRunner struct {
	node      *Node
	pod       *corev1.Pod
	ip        string
	network   *podNetwork
	terminate chan time.Duration // requests termination, with the grace period

	process  atomic.Pointer[process] // nil while no container is running
	started  metav1.Time
	restarts int32
}

// requestTermination starts a graceful termination of the pod.
func (r *podRunner) requestTermination(grace time.Duration) {
	select {
	case r.terminate <- grace:
	default: // already requested
	}
}

// run runs the pod's container, restarts it according to the restart policy, and deletes the pod
// after termination.
func (r *podRunner) run(ctx context.Context) {
	defer r.network.close()
	for {
		code, terminated := r.runWhenScheduled(ctx)
		if ctx.Err() != nil {
			return
		}
		policy := r.pod.Spec.RestartPolicy
		noRestart := policy == corev1.RestartPolicyNever || policy == corev1.RestartPolicyOnFailure && code == 0
		final := terminated || noRestart
		phase := corev1.PodRunning
		if final {
			if phase = corev1.PodFailed; code == 0 {
				phase = corev1.PodSucceeded
			}
		}
		r.node.cfg.Log(exitLogFormat, r.pod.Name, code)
		ended := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{
			ExitCode: int32(code), StartedAt: r.started, FinishedAt: metav1.Now(), Reason: terminationReason(code),
		}}
		if code != 0 && r.pod.Spec.Containers[0].TerminationMessagePolicy == corev1.TerminationMessageFallbackToLogsOnError {
			ended.Terminated.Message = r.node.readLog(r.pod.Name, 20)
		}
		r.updateStatus(ctx, phase, ended, false)
		if terminated {
			r.deletePod(ctx)
			return
		}
		if final {
			select {
			case <-r.terminate:
				r.deletePod(ctx)
			case <-ctx.Done():
			}
			return
		}
		r.restarts++
		select {
		case <-time.After(restartDelay):
		case <-ctx.Done():
			return
		}
	}
}

// deletePod deletes the terminated pod's object. The UID precondition protects a new pod with the
// same name.
func (r *podRunner) deletePod(ctx context.Context) {
	options := metav1.NewDeleteOptions(0)
	options.Preconditions = metav1.NewUIDPreconditions(string(r.pod.UID))
	err := r.node.cfg.API.CoreV1().Pods(r.pod.Namespace).Delete(ctx, r.pod.Name, *options)
	alreadyGone := apierrors.IsNotFound(err) || apierrors.IsConflict(err)
	if err != nil && !alreadyGone && ctx.Err() == nil {
		r.node.cfg.Log("%s: %v", r.pod.Name, err)
	}
}

func terminationReason(code int) string {
	if code == 0 {
		return "Completed"
	}
	return "Error"
}

// runContainer runs the container once and returns its exit code. terminated reports whether
// termination was requested.
func (r *podRunner) runContainer(ctx context.Context) (code int, terminated bool) {
	var p *process
	for p == nil {
		d, err := containerForPod(ctx, r.node.cfg.API, r.pod, r.ip, r.node.cfg)
		if err == nil {
			p, err = r.startContainer(d)
		}
		if err == nil {
			break
		}
		r.node.cfg.Log("%v; retrying", err)
		select {
		case <-time.After(restartDelay):
		case <-r.terminate:
			return 137, true
		case <-ctx.Done():
			return 0, false
		}
	}
	r.process.Store(p)
	defer r.process.Store(nil)
	r.started = metav1.Now()
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: r.started}}
	r.updateStatus(ctx, corev1.PodRunning, running, false)
	probing, stop := context.WithCancel(ctx)
	probed := make(chan struct{})
	go func() {
		defer close(probed)
		r.runProbes(probing, p, func(ready bool) { r.updateStatus(probing, corev1.PodRunning, running, ready) })
	}()
	defer func() { stop(); <-probed }()
	select {
	case <-p.done:
		return p.exitCode, false
	case <-ctx.Done():
		p.signal(killSignal)
		<-p.done
		return p.exitCode, false
	case grace := <-r.terminate:
		stop()
		p.signal(syscall.SIGTERM)
		timer := time.NewTimer(grace)
		defer timer.Stop()
		select {
		case <-p.done:
		case <-timer.C:
			r.node.cfg.Log("%s did not exit within %s", r.pod.Name, grace)
			p.signal(killSignal)
		case <-ctx.Done():
			p.signal(killSignal)
		}
		<-p.done
		return p.exitCode, true
	}
}

// startContainer starts the container, with its output appended to logs/POD.log under Config.Root.
func (r *podRunner) startContainer(d container) (*process, error) {
	dir := filepath.Join(r.node.cfg.Root, "logs")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	log, err := os.OpenFile(filepath.Join(dir, r.pod.Name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	d.Network = r.network.path()
	return d.start(nil, log, log)
}

// updateStatus writes the pod's status to the API server.
func (r *podRunner) updateStatus(ctx context.Context, phase corev1.PodPhase, state corev1.ContainerState, ready bool) {
	api := r.node.cfg.API.CoreV1().Pods(r.pod.Namespace)
	err := retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		pod, err := api.Get(ctx, r.pod.Name, metav1.GetOptions{})
		if err != nil || pod.UID != r.pod.UID {
			return err
		}
		s := &pod.Status
		s.Phase, s.PodIP, s.HostIP, s.StartTime = phase, r.ip, nodeAddress, &r.started
		s.PodIPs, s.HostIPs = []corev1.PodIP{{IP: r.ip}}, []corev1.HostIP{{IP: s.HostIP}}
		status := corev1.ContainerStatus{
			Name: pod.Spec.Containers[0].Name, Image: pod.Spec.Containers[0].Image, ImageID: "test",
			State: state, Ready: ready, RestartCount: r.restarts,
		}
		status.Started = new(state.Running != nil)
		s.ContainerStatuses = []corev1.ContainerStatus{status}
		for condition, isTrue := range map[corev1.PodConditionType]bool{
			corev1.PodScheduled: true, corev1.PodInitialized: true, corev1.ContainersReady: ready, corev1.PodReady: ready,
		} {
			setCondition(s, condition, isTrue)
		}
		_, err = api.UpdateStatus(ctx, pod, metav1.UpdateOptions{})
		return err
	})
	if err != nil && !apierrors.IsNotFound(err) && ctx.Err() == nil {
		r.node.cfg.Log("%s: update status: %v", r.pod.Name, err)
	}
}

// setCondition adds or updates a pod condition. Its transition time changes only with its status.
func setCondition(s *corev1.PodStatus, kind corev1.PodConditionType, isTrue bool) {
	want := corev1.PodCondition{Type: kind, Status: corev1.ConditionFalse, LastTransitionTime: metav1.Now()}
	if isTrue {
		want.Status = corev1.ConditionTrue
	}
	for i := range s.Conditions {
		if have := &s.Conditions[i]; have.Type == kind {
			if have.Status != want.Status {
				*have = want
			}
			return
		}
	}
	s.Conditions = append(s.Conditions, want)
}

// runProbes runs the container's probes until ctx is done. It kills the container if the startup or
// liveness probe fails.
func (r *podRunner) runProbes(ctx context.Context, p *process, setReady func(ready bool)) {
	k := r.pod.Spec.Containers[0]
	if r.pollProbe(ctx, k.StartupProbe, func(ok bool, failed int32) bool { return !ok && failed < k.StartupProbe.FailureThreshold }) {
		r.node.cfg.Log("%s: startup probe failed", r.pod.Name)
		p.signal(killSignal)
		return
	}
	if k.LivenessProbe != nil {
		go r.pollProbe(ctx, k.LivenessProbe, func(ok bool, failed int32) bool {
			if failed >= k.LivenessProbe.FailureThreshold {
				r.node.cfg.Log("%s: liveness probe failed", r.pod.Name)
				p.signal(killSignal)
				return false
			}
			return true
		})
	}
	if k.ReadinessProbe == nil {
		setReady(true)
		return
	}
	wasReady := false
	r.pollProbe(ctx, k.ReadinessProbe, func(ok bool, failed int32) bool {
		if now := ok || wasReady && failed < k.ReadinessProbe.FailureThreshold; now != wasReady {
			wasReady = now
			setReady(now)
		}
		return true
	})
}

// newProbeClient returns an HTTP client that skips certificate verification, as the kubelet does.
func newProbeClient(timeout time.Duration) *http.Client {
	return &http.Client{Timeout: timeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
}

// pollProbe runs a probe periodically until keepPolling returns false or ctx is done. keepPolling
// receives the latest result and the number of consecutive failures. pollProbe reports whether it
// stopped on a failure.
func (r *podRunner) pollProbe(ctx context.Context, probe *corev1.Probe, keepPolling func(ok bool, failed int32) bool) (failing bool) {
	if probe == nil {
		return false
	}
	client := newProbeClient(time.Duration(max(probe.TimeoutSeconds, 1)) * time.Second)
	address := net.JoinHostPort(r.ip, strconv.Itoa(int(r.probePort(probe))))
	url := fmt.Sprintf("%s://%s%s", strings.ToLower(string(probe.HTTPGet.Scheme)), address, probe.HTTPGet.Path)
	tick := time.NewTicker(time.Duration(max(probe.PeriodSeconds, 1)) * time.Second)
	defer tick.Stop()
	failed := int32(0)
	for {
		select {
		case <-ctx.Done():
			return false
		case <-tick.C:
		}
		ok := httpGetOK(ctx, client, url)
		if failed++; ok {
			failed = 0
		}
		if ctx.Err() != nil {
			return false
		}
		if !keepPolling(ok, failed) {
			return !ok
		}
	}
}

func httpGetOK(ctx context.Context, client *http.Client, url string) bool {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return false
	}
	reply, err := client.Do(request)
	if err != nil {
		return false
	}
	reply.Body.Close()
	return reply.StatusCode < http.StatusBadRequest
}

// probePort resolves a probe's port name or number.
func (r *podRunner) probePort(probe *corev1.Probe) int32 {
	for _, p := range r.pod.Spec.Containers[0].Ports {
		if p.Name == probe.HTTPGet.Port.StrVal {
			return p.ContainerPort
		}
	}
	return probe.HTTPGet.Port.IntVal
}
