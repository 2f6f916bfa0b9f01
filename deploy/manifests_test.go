package deploy

import (
	"errors"
	"slices"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
)

// Every cluster that can be rendered, every overlay as it is and with everything, keeps every rule.
func TestManifests(t *testing.T) {
	for _, overlay := range Overlays() {
		plain := DefaultConfig(overlay)
		full := plain
		full.Namespace, full.Image, full.Version, full.Coordinators, full.Workers, full.MinWorkers = "team-a", "registry.example:5000/a/mp:1.2", "1.2", 5, 7, 2
		full.Checkpoints, full.DataStore, full.Endpoint = "s3://bucket/prefix", "s3://bucket/data", "https://s3.example:9000"
		full.With, full.Job = []string{withNATS, withMonitoring, withDRA}, []byte("model: simplenet\nepochs: 3\n")
		if overlay == Local {
			full.With = full.With[:2]
		} else {
			full.Workers, full.GPUsPerPod = 6, 3
		}
		if full.Data = "/srv/images"; plain.path() {
			full.Data = "images-of-all"
		}
		for name, config := range map[string]Config{overlay: plain, overlay + " with everything": full} {
			all, err := Render(config)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			text, err := all.AsYaml()
			if err != nil {
				t.Fatal(err)
			}
			t.Run(name, func(t *testing.T) {
				c := parse(t, name, text)
				c.isWhole()
				c.meets()
				c.needs()
				c.isRestricted()
				c.keepsTheSecret()
				c.isElastic()
			})
		}
	}
}

// Checkpoints reach the server that is named, and nothing else does.
func TestCheckpointsLeaveTheCluster(t *testing.T) {
	for name, w := range map[string]struct {
		checkpoints, endpoint, value string
		port                         int32 // 0: nothing leaves
	}{
		"a server":          {"s3://bucket", "http://minio.store:9000", "s3://bucket", 9000},
		"a claim of others": {"copies", "", "/checkpoints", 0},
	} {
		config := DefaultConfig(GPU)
		config.Checkpoints, config.Endpoint = w.checkpoints, w.endpoint
		c := parse(t, name, []byte(textOf(t, config)))
		c.meets()
		c.needs()
		c.keepsTheSecret()
		port := int32(0)
		for _, p := range c.policies {
			for _, rule := range p.Spec.Egress {
				if len(rule.To) > 0 && rule.To[0].IPBlock != nil {
					port = rule.Ports[0].Port.IntVal
				}
			}
		}
		i := slices.IndexFunc(c.pods, func(p pods) bool { return p.owner == "StatefulSet mp-coordinator" })
		env := map[string]string{}
		for _, e := range c.pods[i].spec.Containers[0].Env {
			env[e.Name] = e.Value
		}
		if port != w.port || env["MP_CHECKPOINTS"] != w.value || env["AWS_ENDPOINT_URL"] != w.endpoint {
			t.Errorf("%s: port %d is open, and coordinators have %v; want port %d, %s and %s", name, port, env, w.port, w.value, w.endpoint)
		}
	}
	for endpoint, want := range map[string]int{"": 443, "https://s3.example": 443, "http://s3.example/": 80, "https://[::1]:9000": 9000} {
		if got, err := (Config{Endpoint: endpoint}).port(); got != want || err != nil {
			t.Errorf("the port of %q is %d, %v; want %d", endpoint, got, err, want)
		}
	}
	for _, wrong := range []Config{{Checkpoints: "s3://"}, {Checkpoints: "/srv/copies"}, {Checkpoints: "copies", Endpoint: "https://s3.example"}, {Checkpoints: "s3://bucket", Endpoint: "s3.example:9000"}} {
		c := DefaultConfig(GPU)
		c.Checkpoints, c.Endpoint = wrong.Checkpoints, wrong.Endpoint
		if err := c.Validate(); !errors.Is(err, ErrConfig) {
			t.Errorf("checkpoints at %q of %q: got %v, want ErrConfig", wrong.Checkpoints, wrong.Endpoint, err)
		}
	}
}

// An image does not change in a Job: another one has workers of another name, and the same image has the same.
func TestWorkersOfAnotherImageHaveAnotherName(t *testing.T) {
	name := func(image string, workers int) string {
		config := DefaultConfig(GPU)
		config.Image, config.Workers = image, workers
		c := parse(t, image, []byte(textOf(t, config)))
		for id := range c.kinds {
			if name, ok := strings.CutPrefix(id, "Job "); ok {
				return name
			}
		}
		return ""
	}
	first, again, next := name("registry/mp:1", 2), name("registry/mp:1", 4), name("registry/mp:2", 2)
	if first == "" || first != again || first == next {
		t.Errorf("the workers of one image are %s and %s, of the next %s", first, again, next)
	}
}

func TestAMisspeltFieldIsAnError(t *testing.T) {
	c := &cluster{t: &testing.T{}, name: "a wrong manifest"}
	parseInto[batchv1.Job](c, []byte("apiVersion: batch/v1\nkind: Job\nspec: {paralelism: 3}\n"))
	if !c.t.Failed() {
		t.Error("a misspelt field passes")
	}
}

// A pod with three GPUs gets three times the resources of a pod with one, and opens the ports of all its workers.
func TestPodsWithSeveralGPUs(t *testing.T) {
	config := DefaultConfig(GPU)
	config.Workers, config.MinWorkers, config.With = 6, 4, []string{withMonitoring}
	one := parse(t, "one", []byte(textOf(t, config))).workers[0].Template.Spec
	config.GPUsPerPod = 3
	c := parse(t, "three", []byte(textOf(t, config)))
	three := c.workers[0].Template.Spec
	amounts := func(p corev1.PodSpec) map[string]int64 {
		r := p.Containers[0].Resources
		all := map[string]int64{"cpu": r.Requests.Cpu().Value(), "memory": r.Requests.Memory().Value(), "limit": r.Limits.Memory().Value(), "gpus": r.Limits.Name("nvidia.com/gpu", "").Value()}
		for _, v := range p.Volumes {
			if v.EmptyDir != nil && (v.Name == "shm") == (v.EmptyDir.Medium == corev1.StorageMediumMemory) {
				all[v.Name] = v.EmptyDir.SizeLimit.Value()
			}
		}
		return all
	}
	for name, n := range amounts(one) {
		if got := amounts(three)[name]; got != 3*n || n == 0 {
			t.Errorf("%s: got %d, want 3 times %d", name, got, n)
		}
	}
	if pods := *c.workers[0].Parallelism; pods != 2 || !slices.ContainsFunc(c.budgets, func(b policyv1.PodDisruptionBudget) bool {
		return b.Name == "mp-worker" && b.Spec.MinAvailable.IntValue() == 2
	}) {
		t.Errorf("got %d pods and budgets %v, want 2 pods of which 2 must remain", pods, c.budgets)
	}
	ports := map[string]int32{}
	for _, p := range three.Containers[0].Ports {
		ports[p.Name] = p.ContainerPort
	}
	if ports["ring-2"] != ports["ring"]+2*PortStep || ports["monitor-2"] != ports["monitor"]+2*PortStep {
		t.Errorf("got ports %v, want steps of %d", ports, PortStep)
	}
	config.With = append(config.With, withDRA)
	for text, want := range map[string]int{"port: ring-2\n": 2, "port: monitor-2\n": 2, "count: 3\n": 1, "name: MP_ALL_GPUS\n": 1, "name: MP_GPU\n": 0, "  nvidia.com/gpu:": 0} {
		if got := strings.Count(textOf(t, config), text); got != want {
			t.Errorf("%q appears %d times, want %d", text, got, want)
		}
	}
}
