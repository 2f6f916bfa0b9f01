package deploy

import (
	"bytes"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"
)

// jobSet is what we say of a JobSet.
type jobSet struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Spec              struct {
		Network struct {
			EnableDNSHostnames bool `json:"enableDNSHostnames"`
		} `json:"network"`
		FailurePolicy struct {
			MaxRestarts int32 `json:"maxRestarts"`
			Rules       []struct {
				Name                 string   `json:"name"`
				Action               string   `json:"action"`
				OnJobFailureReasons  []string `json:"onJobFailureReasons"`
				TargetReplicatedJobs []string `json:"targetReplicatedJobs"`
			} `json:"rules"`
		} `json:"failurePolicy"`
		ReplicatedJobs []struct {
			Name     string                  `json:"name"`
			Replicas int32                   `json:"replicas"`
			Template batchv1.JobTemplateSpec `json:"template"`
		} `json:"replicatedJobs"`
		TTLSecondsAfterFinished int32 `json:"ttlSecondsAfterFinished"`
	} `json:"spec"`
}

// What we say of objects of the Prometheus operator.
type (
	endpoint struct {
		Port     string `json:"port"`
		Path     string `json:"path"`
		Interval string `json:"interval"`
		Scheme   string `json:"scheme"` // the probes' too: a pod is reached from elsewhere
		TLS      struct {
			InsecureSkipVerify bool `json:"insecureSkipVerify"`
		} `json:"tlsConfig"`
	}
	scrape struct { // a ServiceMonitor or a PodMonitor
		metav1.TypeMeta   `json:",inline"`
		metav1.ObjectMeta `json:"metadata"`
		Spec              struct {
			Selector            metav1.LabelSelector `json:"selector"`
			Endpoints           []endpoint           `json:"endpoints,omitempty"`
			PodMetricsEndpoints []endpoint           `json:"podMetricsEndpoints,omitempty"`
		} `json:"spec"`
	}
	rules struct {
		metav1.TypeMeta   `json:",inline"`
		metav1.ObjectMeta `json:"metadata"`
		Spec              struct {
			Groups []struct {
				Name     string `json:"name"`
				Interval string `json:"interval"`
				Rules    []struct {
					Alert       string            `json:"alert"`
					Expr        string            `json:"expr"`
					For         string            `json:"for,omitempty"`
					Labels      map[string]string `json:"labels"`
					Annotations map[string]string `json:"annotations"`
				} `json:"rules"`
			} `json:"groups"`
		} `json:"spec"`
	}
)

// pods is a template of pods in a manifest.
type pods struct {
	owner    string // "Job mp-worker"
	selector *metav1.LabelSelector
	labels   labels.Set
	spec     corev1.PodSpec
}

// cluster is a rendered cluster, parsed.
type cluster struct {
	t        *testing.T
	name     string
	kinds    map[string]metav1.ObjectMeta // by "Kind name"
	pods     []pods
	workers  []batchv1.JobSpec
	services []corev1.Service
	budgets  []policyv1.PodDisruptionBudget
	policies []networkingv1.NetworkPolicy
	scrapes  []scrape
	volumes  []string // that claims name
}

// parseInto reads a manifest whose every field must exist.
func parseInto[T any](c *cluster, text []byte) T {
	c.t.Helper()
	var into T
	if err := yaml.UnmarshalStrict(text, &into); err != nil {
		c.t.Errorf("%s: %v in\n%s", c.name, err, text)
	}
	return into
}

// parse reads every manifest into the type of its kind.
func parse(t *testing.T, name string, text []byte) *cluster {
	t.Helper()
	c := &cluster{t: t, name: name, kinds: map[string]metav1.ObjectMeta{}}
	for _, one := range bytes.Split(text, []byte("\n---\n")) {
		var head struct {
			metav1.TypeMeta   `json:",inline"`
			metav1.ObjectMeta `json:"metadata"`
		}
		if err := yaml.Unmarshal(one, &head); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		id := head.Kind + " " + head.Name
		if _, twice := c.kinds[id]; twice {
			t.Errorf("%s: %s is there twice", name, id)
		}
		c.kinds[id] = head.ObjectMeta
		c.take(head.APIVersion+" "+head.Kind, id, one)
	}
	return c
}

func (c *cluster) take(kind, id string, text []byte) {
	c.t.Helper()
	template := func(p corev1.PodTemplateSpec, selector *metav1.LabelSelector) {
		c.pods = append(c.pods, pods{owner: id, selector: selector, labels: p.Labels, spec: p.Spec})
	}
	switch kind {
	case "v1 Namespace":
		parseInto[corev1.Namespace](c, text)
	case "v1 ServiceAccount":
		parseInto[corev1.ServiceAccount](c, text)
	case "v1 ConfigMap":
		parseInto[corev1.ConfigMap](c, text)
	case "v1 PersistentVolume":
		parseInto[corev1.PersistentVolume](c, text)
	case "v1 PersistentVolumeClaim":
		c.volumes = append(c.volumes, parseInto[corev1.PersistentVolumeClaim](c, text).Spec.VolumeName)
	case "v1 Service":
		c.services = append(c.services, parseInto[corev1.Service](c, text))
	case "apps/v1 StatefulSet":
		s := parseInto[appsv1.StatefulSet](c, text)
		template(s.Spec.Template, s.Spec.Selector)
	case "batch/v1 Job":
		j := parseInto[batchv1.Job](c, text)
		template(j.Spec.Template, j.Spec.Selector)
		if strings.HasPrefix(j.Name, "mp-worker") {
			c.workers = append(c.workers, j.Spec)
		}
	case "jobset.x-k8s.io/v1alpha2 JobSet":
		for _, r := range parseInto[jobSet](c, text).Spec.ReplicatedJobs {
			template(r.Template.Spec.Template, r.Template.Spec.Selector)
			c.workers = append(c.workers, r.Template.Spec)
		}
	case "policy/v1 PodDisruptionBudget":
		c.budgets = append(c.budgets, parseInto[policyv1.PodDisruptionBudget](c, text))
	case "networking.k8s.io/v1 NetworkPolicy":
		c.policies = append(c.policies, parseInto[networkingv1.NetworkPolicy](c, text))
	case "monitoring.coreos.com/v1 ServiceMonitor", "monitoring.coreos.com/v1 PodMonitor":
		c.scrapes = append(c.scrapes, parseInto[scrape](c, text))
	case "monitoring.coreos.com/v1 PrometheusRule":
		parseInto[rules](c, text)
	case "resource.k8s.io/v1 ResourceClaimTemplate":
		parseInto[resourcev1.ResourceClaimTemplate](c, text)
	default:
		c.t.Errorf("%s: %s is of the kind %s, which nobody checks", c.name, id, kind)
	}
}
