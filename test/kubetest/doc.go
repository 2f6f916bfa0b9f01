// Package kubetest simulates a Kubernetes node, including the kubelet and the container runtime. It
// binds pods to itself and runs each container's program as PID 1 in its own namespaces, on the
// image's root file system. It honours the pod's environment, volumes, user, probes and termination
// grace period, reports pod status, and serves DNS for Services and their pods, and kubectl's logs
// (without -f), exec and port-forward. It does not implement node selection, resource limits, network
// policies, or volumes that cannot be directories.
//
// It is a separate module, so that mp does not depend on client-go. Start reading at Node, then
// container. `make kube-check` runs the tests against a real API server and controller manager.
package kubetest
