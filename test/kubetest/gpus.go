package kubetest

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// GPUs are those of a node: the pretend ones of `make gpu-pretend`.
type GPUs struct {
	Count   int
	Pretend string // folder in which they were built
	Torch   string // folder of libtorch's libraries, with those for CUDA
}

func wantsGPU(pod *corev1.Pod) bool {
	_, wants := pod.Spec.Containers[0].Resources.Limits["nvidia.com/gpu"]
	return wants
}

// give does for a container what the device plugin and an image with CUDA do.
func (g GPUs) give(c *container) error {
	drivers, err := filepath.Glob(filepath.Join(g.Pretend, "driver", "*.so.*"))
	if err != nil || len(drivers) == 0 {
		return fmt.Errorf("no pretend GPU in %q: run make gpu-pretend", g.Pretend)
	}
	for i := range drivers {
		drivers[i] = "/gpu/driver/" + filepath.Base(drivers[i])
	}
	c.Env = append(c.Env, "LD_PRELOAD="+strings.Join(drivers, ":"), "LD_LIBRARY_PATH=/gpu/lib:/usr/lib/mp/site/torch/lib")
	c.Mounts = append(c.Mounts, mount{Source: g.Pretend, Target: "/gpu", ReadOnly: true}, mount{Source: g.Torch, Target: "/usr/lib/mp/site/torch/lib", ReadOnly: true})
	return nil
}

// liveWithGPU is live once the GPU is free that the pod may ask for: until then it is pending, as with a scheduler.
func (r *runner) liveWithGPU(ctx context.Context) (code int, asked bool) {
	if wantsGPU(r.pod) {
		select {
		case r.node.gpus <- struct{}{}:
			defer func() { <-r.node.gpus }()
		case <-r.leave:
			return 137, true
		case <-ctx.Done():
			return 0, false
		}
	}
	return r.live(ctx)
}
