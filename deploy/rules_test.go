package deploy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// isWhole: everything that a cluster is of is there, labelled, in its namespace.
func (c *cluster) isWhole() {
	t := c.t
	if len(c.pods) < 2 || len(c.workers) != 1 || len(c.services) < 2 || len(c.budgets) != 2 || len(c.policies) < 3 {
		t.Errorf("%s: %d kinds of pods, %d of workers, %d services, %d budgets, %d policies", c.name, len(c.pods), len(c.workers), len(c.services), len(c.budgets), len(c.policies))
	}
	namespace := c.kinds["ServiceAccount mp"].Namespace
	if _, ok := c.kinds["Namespace "+namespace]; !ok {
		t.Errorf("%s: the namespace %q is not among the manifests", c.name, namespace)
	}
	for id, meta := range c.kinds {
		for _, label := range []string{"name", "instance", "managed-by"} {
			if meta.Labels["app.kubernetes.io/"+label] == "" {
				t.Errorf("%s: %s has no label %s", c.name, id, label)
			}
		}
		if id == "PersistentVolume mp-data" && namespace != "mp" {
			t.Errorf("%s: %s is another cluster's too", c.name, id)
		}
		if id != "Namespace "+namespace && !strings.HasPrefix(id, "PersistentVolume ") && meta.Namespace != namespace {
			t.Errorf("%s: %s is in namespace %q, want %q", c.name, id, meta.Namespace, namespace)
		}
	}
}

// chosen are the pods that a selector means.
func (c *cluster) chosen(s *metav1.LabelSelector) []pods {
	c.t.Helper()
	selector, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		c.t.Fatal(err)
	}
	var all []pods
	for _, p := range c.pods {
		if selector.Matches(p.labels) {
			all = append(all, p)
		}
	}
	return all
}

// port says whether one of the pods' containers has a port.
func (p pods) port(want intstr.IntOrString) bool {
	for _, k := range p.spec.Containers {
		for _, have := range k.Ports {
			if want.Type == intstr.String && have.Name == want.StrVal || want.Type == intstr.Int && have.ContainerPort == want.IntVal {
				return true
			}
		}
	}
	return false
}

// dns is the port of the cluster's names.
const dns = 53

// meets: selectors mean pods, and ports are those that pods have.
func (c *cluster) meets() {
	t := c.t
	bad := func(format string, args ...any) { t.Helper(); t.Errorf(c.name+": "+format, args...) }
	for _, p := range c.pods {
		if p.selector != nil && len(c.chosen(p.selector)) != 1 {
			bad("the selector of %s means %d kinds of pods", p.owner, len(c.chosen(p.selector)))
		}
	}
	for _, s := range c.services {
		all := c.chosen(&metav1.LabelSelector{MatchLabels: s.Spec.Selector})
		if len(all) != 1 {
			bad("Service %s means %d kinds of pods", s.Name, len(all))
			continue
		}
		for _, port := range s.Spec.Ports {
			if !all[0].port(port.TargetPort) && !(port.Name == "nats" && c.kinds["StatefulSet mp-nats"].Name != "") { // whose own Service has it then
				bad("Service %s: %s has no port %s", s.Name, all[0].owner, port.TargetPort.String())
			}
		}
	}
	for _, b := range c.budgets {
		if n := len(c.chosen(b.Spec.Selector)); n != 1 {
			bad("budget %s means %d kinds of pods", b.Name, n)
		}
	}
	for _, s := range c.scrapes {
		all := c.chosen(&s.Spec.Selector)
		for _, e := range append(s.Spec.Endpoints, s.Spec.PodMetricsEndpoints...) {
			if len(all) != 1 || !all[0].port(intstr.FromString(e.Port)) {
				bad("%s %s asks %d kinds of pods at port %s", s.Kind, s.Name, len(all), e.Port)
			}
			if e.Scheme != "https" || !e.TLS.InsecureSkipVerify {
				bad("%s %s asks in %s: a monitor that is reached from elsewhere speaks TLS, with a certificate that says no name", s.Kind, s.Name, e.Scheme)
			}
		}
		if len(s.Spec.Endpoints) > 0 { // by way of a Service, and of one only
			n := 0
			for _, service := range c.services {
				selector, err := metav1.LabelSelectorAsSelector(&s.Spec.Selector)
				if err != nil {
					t.Fatal(err)
				}
				for _, port := range service.Spec.Ports {
					if selector.Matches(labels.Set(service.Labels)) && port.Name == s.Spec.Endpoints[0].Port {
						n++
					}
				}
			}
			if n != 1 {
				bad("ServiceMonitor %s finds its port in %d Services", s.Name, n)
			}
		}
	}
	for _, n := range c.policies {
		mine := c.chosen(&n.Spec.PodSelector)
		if len(mine) == 0 {
			bad("policy %s is for no pods", n.Name)
		}
		for _, rule := range n.Spec.Ingress {
			c.open(n.Name, mine, rule.Ports)
			for _, from := range rule.From {
				if from.PodSelector != nil && len(c.chosen(from.PodSelector)) == 0 {
					bad("policy %s lets in no pods", n.Name)
				}
			}
		}
		for _, rule := range n.Spec.Egress {
			for _, to := range rule.To {
				if to.IPBlock != nil || to.NamespaceSelector != nil { // a server outside the cluster or the namespace
					continue
				}
				c.open(n.Name, c.chosen(to.PodSelector), rule.Ports)
			}
			if len(rule.To) == 0 && (len(rule.Ports) == 0 || rule.Ports[0].Port.IntVal != dns) {
				bad("policy %s lets out everywhere", n.Name)
			}
		}
	}
}

// open says which ports of a policy none of its pods has.
func (c *cluster) open(policy string, all []pods, ports []networkingv1.NetworkPolicyPort) {
	c.t.Helper()
	for _, port := range ports {
		found := false
		for _, p := range all {
			found = found || p.port(*port.Port)
		}
		if !found && !(port.Port.StrVal == "nats" && c.kinds["StatefulSet mp-nats"].Name != "") {
			c.t.Errorf("%s: policy %s: no pod has port %s", c.name, policy, port.Port.String())
		}
	}
}

// outside are the objects that somebody else makes.
func outside(c *cluster) []string {
	all := []string{"Secret " + clusterSecret, "Secret " + workerSecret, "Secret " + clientSecret, "Secret mp-checkpoints", "Secret mp-data-store", "PersistentVolumeClaim copies"}
	if _, ours := c.kinds["PersistentVolumeClaim mp-data"]; !ours {
		all = append(all, "PersistentVolumeClaim mp-data", "PersistentVolumeClaim images-of-all")
	}
	return all
}

// needs: what pods name is among the manifests or made by somebody else, and their probes ask ports of theirs.
func (c *cluster) needs() {
	t := c.t
	there := map[string]bool{}
	for id := range c.kinds {
		there[id] = true
	}
	for _, id := range outside(c) {
		there[id] = true
	}
	for _, v := range c.volumes {
		if !there["PersistentVolume "+v] {
			t.Errorf("%s: a claim needs PersistentVolume %s, which is not there", c.name, v)
		}
	}
	for _, p := range c.pods {
		needs := []string{"ServiceAccount " + p.spec.ServiceAccountName}
		mounts := map[string]bool{"state": true, "store": true} // of volumeClaimTemplates
		for _, v := range p.spec.Volumes {
			mounts[v.Name] = true
			switch {
			case v.PersistentVolumeClaim != nil:
				needs = append(needs, "PersistentVolumeClaim "+v.PersistentVolumeClaim.ClaimName)
			case v.ConfigMap != nil:
				needs = append(needs, "ConfigMap "+v.ConfigMap.Name)
			}
		}
		for _, k := range p.spec.Containers {
			for _, e := range k.Env {
				if e.ValueFrom != nil && e.ValueFrom.SecretKeyRef != nil {
					needs = append(needs, "Secret "+e.ValueFrom.SecretKeyRef.Name)
				}
			}
			for _, m := range k.VolumeMounts {
				if !mounts[m.Name] {
					t.Errorf("%s: %s mounts %s, which is no volume of its", c.name, p.owner, m.Name)
				}
			}
			for what, probe := range map[string]*corev1.Probe{"startup": k.StartupProbe, "liveness": k.LivenessProbe, "readiness": k.ReadinessProbe} {
				switch {
				case strings.HasPrefix(p.owner, "Job mp-submit"): // ends by itself
				case probe == nil || probe.HTTPGet == nil:
					t.Errorf("%s: %s has no %s probe", c.name, p.owner, what)
				case p.owner != "StatefulSet mp-nats" && probe.HTTPGet.Scheme != corev1.URISchemeHTTPS: // that one is not of mp
					t.Errorf("%s: %s: the %s probe asks in %q: a monitor that is reached from elsewhere speaks TLS", c.name, p.owner, what, probe.HTTPGet.Scheme)
				case !p.port(probe.HTTPGet.Port):
					t.Errorf("%s: %s: the %s probe asks port %s, which it has not", c.name, p.owner, what, probe.HTTPGet.Port.String())
				}
			}
		}
		for _, claim := range p.spec.ResourceClaims {
			needs = append(needs, "ResourceClaimTemplate "+*claim.ResourceClaimTemplateName)
		}
		for _, id := range needs {
			if !there[id] {
				t.Errorf("%s: %s needs %s, which is not there", c.name, p.owner, id)
			}
		}
	}
}

// isRestricted: the rules of the pod security standard "restricted", which the namespace enforces, and three of our own.
func (c *cluster) isRestricted() {
	t := c.t
	for _, p := range c.pods {
		s := p.spec
		no := func(is bool, what string) {
			t.Helper()
			if is {
				t.Errorf("%s: %s %s", c.name, p.owner, what)
			}
		}
		no(s.HostNetwork || s.HostPID || s.HostIPC, "shares what is the node's")
		no(s.AutomountServiceAccountToken == nil || *s.AutomountServiceAccountToken, "gets a token for the API server")
		no(s.EnableServiceLinks == nil || *s.EnableServiceLinks, "gets variables of services, which would look like flags")
		no(s.SecurityContext == nil || s.SecurityContext.RunAsNonRoot == nil || !*s.SecurityContext.RunAsNonRoot, "may run as root")
		no(s.SecurityContext.SeccompProfile == nil || s.SecurityContext.SeccompProfile.Type != corev1.SeccompProfileTypeRuntimeDefault, "has no seccomp profile")
		for _, v := range s.Volumes {
			no(v.HostPath != nil, "mounts a path of the node")
		}
		for _, k := range append(s.InitContainers, s.Containers...) {
			sc := k.SecurityContext
			no(sc == nil || sc.AllowPrivilegeEscalation == nil || *sc.AllowPrivilegeEscalation, "may gain privileges")
			no(sc.ReadOnlyRootFilesystem == nil || !*sc.ReadOnlyRootFilesystem, "writes to its image")
			no(sc.Capabilities == nil || fmt.Sprint(sc.Capabilities.Drop) != "[ALL]" || len(sc.Capabilities.Add) > 0, "keeps capabilities")
			no(k.Resources.Limits.Memory().IsZero() || k.Resources.Requests.Cpu().IsZero(), "does not say what it needs")
			no(len(k.Command) > 0, "does not start the image's own program, which must be process 1")
		}
	}
}

// keepsTheSecret: the cluster's secret makes a coordinator of whoever has it, so that no other pod gets it.
func (c *cluster) keepsTheSecret() {
	t := c.t
	for _, p := range c.pods {
		component := p.labels["app.kubernetes.io/component"]
		own := map[string]string{"coordinator": clusterSecret, "worker": workerSecret, "client": clientSecret}[component]
		for _, v := range p.spec.Volumes {
			if v.Secret != nil || v.Projected != nil {
				t.Errorf("%s: %s mounts %s: credentials are variables, so that this test sees which", c.name, p.owner, v.Name)
			}
		}
		shown := ""
		for _, k := range append(p.spec.InitContainers, p.spec.Containers...) {
			for _, from := range k.EnvFrom {
				if from.SecretRef != nil {
					t.Errorf("%s: %s gets all of Secret %s", c.name, p.owner, from.SecretRef.Name)
				}
			}
			for _, e := range k.Env {
				if e.ValueFrom == nil || e.ValueFrom.SecretKeyRef == nil {
					if e.Name == "MP_TOKEN" {
						t.Errorf("%s: %s has its token in the manifest", c.name, p.owner)
					}
					continue
				}
				switch from := e.ValueFrom.SecretKeyRef; {
				case from.Key == "token" && from.Name == own && e.Name == "MP_TOKEN":
					shown = from.Name
				case from.Key == "nats" && from.Name == clusterSecret && (component == "coordinator" || component == "nats"):
				case from.Key == e.Name && from.Name == "mp-checkpoints" && component == "coordinator":
				case from.Key == e.Name && from.Name == "mp-data-store" && component == "worker":
				default:
					t.Errorf("%s: %s gets %s of Secret %s as %s; a %s may have %q alone", c.name, p.owner, from.Key, from.Name, e.Name, component, own)
				}
			}
		}
		if shown != own {
			t.Errorf("%s: %s has no token of Secret %s", c.name, p.owner, own)
		}
	}
}

// The rule above fails for whoever gives the secret to other pods again.
func TestTheSecretInOtherPodsIsAnError(t *testing.T) {
	config := DefaultConfig(GPU)
	config.Job = []byte("model: simplenet\n")
	text := []byte(textOf(t, config))
	token := func(s *corev1.PodSpec) *corev1.EnvVar {
		env := s.Containers[0].Env
		return &env[slices.IndexFunc(env, func(e corev1.EnvVar) bool { return e.Name == "MP_TOKEN" })]
	}
	whole := corev1.LocalObjectReference{Name: clusterSecret}
	for name, change := range map[string]func(*corev1.PodSpec){
		"as its token": func(s *corev1.PodSpec) { token(s).ValueFrom.SecretKeyRef.Name = clusterSecret },
		"in plain":     func(s *corev1.PodSpec) { token(s).ValueFrom = nil },
		"in a variable": func(s *corev1.PodSpec) {
			s.Containers[0].Env = append(s.Containers[0].Env, corev1.EnvVar{Name: "X", ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{LocalObjectReference: whole, Key: "token"}}})
		},
		"with all of it": func(s *corev1.PodSpec) {
			s.Containers[0].EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: whole}}}
		},
		"in a volume": func(s *corev1.PodSpec) {
			s.Volumes = append(s.Volumes, corev1.Volume{VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: clusterSecret}}})
		},
		"in a container that starts first": func(s *corev1.PodSpec) {
			first := *s.Containers[0].DeepCopy()
			s.InitContainers = []corev1.Container{first}
			token(&corev1.PodSpec{Containers: s.InitContainers}).ValueFrom.SecretKeyRef.Name = clusterSecret
		},
	} {
		for _, owner := range []string{"Job mp-worker", "Job mp-submit"} {
			c := parse(t, owner+" has the secret "+name, text)
			c.t = &testing.T{}
			if c.keepsTheSecret(); c.t.Failed() {
				t.Fatal("the rule fails for manifests that keep it")
			}
			i := slices.IndexFunc(c.pods, func(p pods) bool { return strings.HasPrefix(p.owner, owner) })
			change(&c.pods[i].spec)
			if c.keepsTheSecret(); !c.t.Failed() {
				t.Errorf("%s, and the rule does not fail", c.name)
			}
		}
	}
}

// isElastic: workers can be added, taken away, evicted and replaced one by one.
func (c *cluster) isElastic() {
	t := c.t
	for _, j := range c.workers {
		switch {
		case j.CompletionMode == nil || *j.CompletionMode != batchv1.IndexedCompletion, j.Parallelism == nil, *j.Parallelism != *j.Completions:
			t.Errorf("%s: parallelism and completions must be the same, of an Indexed Job, to be changed together", c.name)
		case j.BackoffLimitPerIndex == nil, j.PodReplacementPolicy == nil || *j.PodReplacementPolicy != batchv1.Failed:
			t.Errorf("%s: one worker's failures count for all, or it is replaced while it still runs", c.name)
		case j.Template.Spec.RestartPolicy != corev1.RestartPolicyNever:
			t.Errorf("%s: exit codes are not seen with restartPolicy %s", c.name, j.Template.Spec.RestartPolicy)
		}
	}
}
