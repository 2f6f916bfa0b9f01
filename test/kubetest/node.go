package kubetest

import (
	"context"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	discoverylisters "k8s.io/client-go/listers/discovery/v1"
	"k8s.io/client-go/tools/cache"
)

// Config configures a Node.
type Config struct {
	API       kubernetes.Interface
	Name      string
	Namespace string            // namespace for DNS and Exec
	Root      string            // absolute path of the directory for pod data
	Images    map[string]string // root file system directories by image name
	GPUs      GPUs
	Program   string // entrypoint of the images
	Log       func(format string, args ...any)
}

// Node runs pods. It is safe for concurrent use.
type Node struct {
	cfg            Config
	endpointSlices discoverylisters.EndpointSliceLister // set by Run
	gpus           chan struct{}                        // semaphore with one element per allocated GPU

	mu          sync.Mutex
	pods        map[types.UID]*podRunner
	lastAddress int // index of the last assigned pod address

	wg sync.WaitGroup
}

// NewNode returns a node. Call Run to start it.
func NewNode(c Config) *Node {
	return &Node{cfg: c, pods: map[types.UID]*podRunner{}, gpus: make(chan struct{}, c.GPUs.Count)}
}

// Run runs pods until ctx is done. It then kills their containers and waits for them to exit.
func (n *Node) Run(ctx context.Context) error {
	if err := os.MkdirAll(n.cfg.Root, 0o755); err != nil {
		return err
	}
	stopAPI, err := n.serveKubeletAPI()
	if err != nil {
		return err
	}
	defer stopAPI()
	if err := n.register(ctx); err != nil {
		return err
	}
	factory := informers.NewSharedInformerFactory(n.cfg.API, 0)
	slices := factory.Discovery().V1().EndpointSlices()
	n.endpointSlices = slices.Lister()
	slices.Informer()
	pods := factory.Core().V1().Pods().Informer()
	onChange := func(o any) {
		if d, ok := o.(cache.DeletedFinalStateUnknown); ok {
			o = d.Obj
		}
		if pod, ok := o.(*corev1.Pod); ok {
			n.syncPod(ctx, pod)
		}
	}
	_, err = pods.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: onChange, UpdateFunc: func(_, o any) { onChange(o) },
		DeleteFunc: func(o any) {
			if d, ok := o.(cache.DeletedFinalStateUnknown); ok {
				o = d.Obj
			}
			if pod, ok := o.(*corev1.Pod); ok {
				n.handlePodDeleted(pod)
			}
		},
	})
	if err != nil {
		return err
	}
	dnsDone := make(chan error, 1)
	go func() { dnsDone <- n.serveDNS(ctx) }()
	factory.Start(ctx.Done())
	tick := time.NewTicker(5 * time.Second)
	defer tick.Stop()
	defer func() {
		n.wg.Wait()
		factory.Shutdown()
	}()
	for {
		select {
		case <-ctx.Done():
			return <-dnsDone
		case err := <-dnsDone:
			return err
		case <-tick.C:
			if err := n.renewLease(ctx); err != nil && ctx.Err() == nil {
				n.cfg.Log("node: %v", err)
			}
		}
	}
}

// register creates the Node object and marks it ready.
func (n *Node) register(ctx context.Context) error {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: n.cfg.Name, Labels: map[string]string{"kubernetes.io/hostname": n.cfg.Name}}}
	_, err := n.cfg.API.CoreV1().Nodes().Create(ctx, node, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("register the node: %w", err)
	}
	if node, err = n.cfg.API.CoreV1().Nodes().Get(ctx, n.cfg.Name, metav1.GetOptions{}); err != nil {
		return fmt.Errorf("register the node: %w", err)
	}
	node.Status.Capacity = corev1.ResourceList{
		corev1.ResourceCPU:    resource.MustParse("64"),
		corev1.ResourceMemory: resource.MustParse("256Gi"),
		corev1.ResourcePods:   resource.MustParse("110"),
	}
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: nodeAddress}}
	node.Status.DaemonEndpoints.KubeletEndpoint.Port = kubeletPort
	node.Status.Allocatable = node.Status.Capacity
	node.Status.Conditions = []corev1.NodeCondition{{
		Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "Ready",
		LastHeartbeatTime: metav1.Now(), LastTransitionTime: metav1.Now(),
	}}
	if _, err := n.cfg.API.CoreV1().Nodes().UpdateStatus(ctx, node, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("register the node: %w", err)
	}
	return n.renewLease(ctx)
}

// renewLease creates or renews the node's Lease, which is its heartbeat.
func (n *Node) renewLease(ctx context.Context) error {
	leases := n.cfg.API.CoordinationV1().Leases("kube-node-lease")
	now, seconds := metav1.NowMicro(), int32(40)
	lease, err := leases.Get(ctx, n.cfg.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		_, err = leases.Create(ctx, &coordinationv1.Lease{
			ObjectMeta: metav1.ObjectMeta{Name: n.cfg.Name},
			Spec:       coordinationv1.LeaseSpec{HolderIdentity: &n.cfg.Name, LeaseDurationSeconds: &seconds, RenewTime: &now},
		}, metav1.CreateOptions{})
		return err
	}
	if err != nil {
		return err
	}
	lease.Spec.RenewTime = &now
	_, err = leases.Update(ctx, lease, metav1.UpdateOptions{})
	return err
}

// syncPod handles an added or updated pod: it binds, starts or terminates it.
func (n *Node) syncPod(ctx context.Context, pod *corev1.Pod) {
	switch {
	case pod.Spec.NodeName == "" && pod.DeletionTimestamp == nil:
		err := n.cfg.API.CoreV1().Pods(pod.Namespace).Bind(ctx, &corev1.Binding{
			ObjectMeta: metav1.ObjectMeta{Name: pod.Name, UID: pod.UID},
			Target:     corev1.ObjectReference{Kind: "Node", Name: n.cfg.Name},
		}, metav1.CreateOptions{})
		lostRace := apierrors.IsConflict(err) || apierrors.IsNotFound(err)
		if err != nil && !lostRace && ctx.Err() == nil {
			n.cfg.Log("bind %s: %v", pod.Name, err)
		}
		return
	case pod.Spec.NodeName != n.cfg.Name:
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	r := n.pods[pod.UID]
	finished := pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
	if r == nil && ctx.Err() == nil && !finished {
		n.lastAddress++
		network, err := newPodNetwork(n.lastAddress)
		if err != nil {
			n.cfg.Log("%s: %v", pod.Name, err)
			return
		}
		r = &podRunner{node: n, network: network, pod: pod.DeepCopy(), ip: podAddress(n.lastAddress), terminate: make(chan time.Duration, 1)}
		n.pods[pod.UID] = r
		n.wg.Go(func() { r.run(ctx) })
	}
	if r != nil && pod.DeletionTimestamp != nil {
		grace := time.Duration(0)
		if pod.DeletionGracePeriodSeconds != nil {
			grace = time.Duration(*pod.DeletionGracePeriodSeconds) * time.Second
		}
		r.requestTermination(grace)
	}
}

// handlePodDeleted terminates a pod whose object has been deleted.
func (n *Node) handlePodDeleted(pod *corev1.Pod) {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := n.pods[pod.UID]
	if r == nil {
		return
	}
	grace := int64(30)
	if pod.Spec.TerminationGracePeriodSeconds != nil {
		grace = *pod.Spec.TerminationGracePeriodSeconds
	}
	r.requestTermination(time.Duration(grace) * time.Second)
	delete(n.pods, pod.UID)
}

// Signal sends a signal directly to a pod's process, bypassing the API. It reports whether the
// process exists.
func (n *Node) Signal(name string, s syscall.Signal) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range n.pods {
		if p := r.process.Load(); r.pod.Name == name && p != nil {
			p.signal(s)
			return true
		}
	}
	return false
}
