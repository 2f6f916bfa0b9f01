package kubetest

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// GPUs describes a node's simulated GPUs, which `make gpu-pretend` builds.
type GPUs struct {
	Count        int
	SimulatorDir string // build directory of the simulated GPU
	TorchLibDir  string // directory of libtorch's libraries, including the CUDA ones
}

func wantsGPU(pod *corev1.Pod) bool {
	_, wants := pod.Spec.Containers[0].Resources.Limits["nvidia.com/gpu"]
	return wants
}

// attach adds the simulated driver and the CUDA libraries to a container, as a device plugin and a
// CUDA image would.
func (g GPUs) attach(c *container) error {
	drivers, err := filepath.Glob(filepath.Join(g.SimulatorDir, "driver", "*.so.*"))
	if err != nil || len(drivers) == 0 {
		return fmt.Errorf("no simulated GPU in %q: run make gpu-pretend", g.SimulatorDir)
	}
	for i := range drivers {
		drivers[i] = "/gpu/driver/" + filepath.Base(drivers[i])
	}
	c.Env = append(c.Env, "LD_PRELOAD="+strings.Join(drivers, ":"), "LD_LIBRARY_PATH=/gpu/lib:/usr/lib/mp/site/torch/lib")
	c.Mounts = append(c.Mounts,
		mount{Source: g.SimulatorDir, Target: "/gpu", ReadOnly: true},
		mount{Source: g.TorchLibDir, Target: "/usr/lib/mp/site/torch/lib", ReadOnly: true})
	return nil
}

// runWhenScheduled calls runContainer once a GPU is free, if the pod requests one. Until then the
// pod is pending, as with a real scheduler. It returns the container's exit code, and whether
// termination was requested; a pod that is terminated while pending gets 137, as after SIGKILL.
func (r *podRunner) runWhenScheduled(ctx context.Context) (code int, terminated bool) {
	if wantsGPU(r.pod) {
		select {
		case r.node.gpus <- struct{}{}:
			defer func() { <-r.node.gpus }()
		case <-r.terminate:
			return 137, true
		case <-ctx.Done():
			return 0, false
		}
	}
	return r.runContainer(ctx)
}
