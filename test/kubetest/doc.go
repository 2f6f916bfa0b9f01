// Package kubetest is a Kubernetes node for tests. It runs the pods of a control plane as a machine with a kubelet and a
// container runtime does, with processes instead of containers. It binds pods to itself, runs each container's program as
// process 1 of its own namespaces on the image's root, with the pod's environment, volumes, user, probes, SIGTERM and grace
// period, reports their status, and resolves the names of Services and of the pods behind them. It leaves out separate
// networks (all pods have addresses in one shared network), resource limits, network policies, and volumes that cannot be
// folders.
//
// It is a module of its own, so that mp needs no client of Kubernetes. Start reading at Node, then at container; the checks
// are in the tests, and `make kube-check` runs them against a real API server and controller manager.
package kubetest
