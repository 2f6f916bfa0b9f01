package deploy

import (
	"bytes"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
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

// jobSet has the JobSet fields that the manifests use.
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

// The fields of Prometheus operator resources that the manifests use.
type (
	endpoint struct {
		Port     string `json:"port"`
		Path     string `json:"path"`
		Interval string `json:"interval"`
		Scheme   string `json:"scheme"`
		TLS      struct {
			InsecureSkipVerify bool `json:"insecureSkipVerify"`
		} `json:"tlsConfig"`
	}
	monitor struct { // a ServiceMonitor or a PodMonitor
		metav1.TypeMeta   `json:",inline"`
		metav1.ObjectMeta `json:"metadata"`
		Spec              struct {
			Selector            metav1.LabelSelector `json:"selector"`
			Endpoints           []endpoint           `json:"endpoints,omitempty"`
			PodMetricsEndpoints []endpoint           `json:"podMetricsEndpoints,omitempty"`
		} `json:"spec"`
	}
	prometheusRule struct {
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

// podTemplate is the pod template of a workload.
type podTemplate struct {
	owner    string // "Job mp-worker"
	selector *metav1.LabelSelector
	labels   labels.Set
	spec     corev1.PodSpec
}

// parsedCluster holds the parsed manifests of a cluster.
type parsedCluster struct {
	t         *testing.T
	name      string
	resources map[string]metav1.ObjectMeta // by "Kind name"
	pods      []podTemplate
	workers   []batchv1.JobSpec
	services  []corev1.Service
	budgets   []policyv1.PodDisruptionBudget
	policies  []networkingv1.NetworkPolicy
	monitors  []monitor
	volumes   []string // PersistentVolumes that claims refer to
}

// parseStrict decodes a manifest and fails the test on unknown fields.
func parseStrict[T any](c *parsedCluster, text []byte) T {
	c.t.Helper()
	var into T
	if err := yaml.UnmarshalStrict(text, &into); err != nil {
		c.t.Errorf("%s: %v in\n%s", c.name, err, text)
	}
	return into
}

// parseCluster decodes every manifest into the type for its kind.
func parseCluster(t *testing.T, name string, text []byte) *parsedCluster {
	t.Helper()
	c := &parsedCluster{t: t, name: name, resources: map[string]metav1.ObjectMeta{}}
	for doc := range bytes.SplitSeq(text, []byte("\n---\n")) {
		var head struct {
			metav1.TypeMeta   `json:",inline"`
			metav1.ObjectMeta `json:"metadata"`
		}
		if err := yaml.Unmarshal(doc, &head); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		id := head.Kind + " " + head.Name
		if _, twice := c.resources[id]; twice {
			t.Errorf("%s: %s is defined twice", name, id)
		}
		c.resources[id] = head.ObjectMeta
		c.addManifest(head.APIVersion+" "+head.Kind, id, doc)
	}
	return c
}

func (c *parsedCluster) addManifest(kind, id string, text []byte) {
	c.t.Helper()
	template := func(p corev1.PodTemplateSpec, selector *metav1.LabelSelector) {
		c.pods = append(c.pods, podTemplate{owner: id, selector: selector, labels: p.Labels, spec: p.Spec})
	}
	switch kind {
	case "v1 Namespace":
		parseStrict[corev1.Namespace](c, text)
	case "v1 ServiceAccount":
		parseStrict[corev1.ServiceAccount](c, text)
	case "v1 ConfigMap":
		parseStrict[corev1.ConfigMap](c, text)
	case "v1 PersistentVolume":
		parseStrict[corev1.PersistentVolume](c, text)
	case "v1 PersistentVolumeClaim":
		c.volumes = append(c.volumes, parseStrict[corev1.PersistentVolumeClaim](c, text).Spec.VolumeName)
	case "v1 Service":
		c.services = append(c.services, parseStrict[corev1.Service](c, text))
	case "apps/v1 StatefulSet":
		s := parseStrict[appsv1.StatefulSet](c, text)
		template(s.Spec.Template, s.Spec.Selector)
	case "batch/v1 Job":
		j := parseStrict[batchv1.Job](c, text)
		template(j.Spec.Template, j.Spec.Selector)
		if strings.HasPrefix(j.Name, "mp-worker") {
			c.workers = append(c.workers, j.Spec)
		}
	case "jobset.x-k8s.io/v1alpha2 JobSet":
		for _, r := range parseStrict[jobSet](c, text).Spec.ReplicatedJobs {
			template(r.Template.Spec.Template, r.Template.Spec.Selector)
			c.workers = append(c.workers, r.Template.Spec)
		}
	case "policy/v1 PodDisruptionBudget":
		c.budgets = append(c.budgets, parseStrict[policyv1.PodDisruptionBudget](c, text))
	case "networking.k8s.io/v1 NetworkPolicy":
		c.policies = append(c.policies, parseStrict[networkingv1.NetworkPolicy](c, text))
	case "monitoring.coreos.com/v1 ServiceMonitor", "monitoring.coreos.com/v1 PodMonitor":
		c.monitors = append(c.monitors, parseStrict[monitor](c, text))
	case "monitoring.coreos.com/v1 PrometheusRule":
		parseStrict[prometheusRule](c, text)
	case "resource.k8s.io/v1 ResourceClaimTemplate":
		parseStrict[resourcev1.ResourceClaimTemplate](c, text)
	case "admissionregistration.k8s.io/v1 ValidatingAdmissionPolicy":
		parseStrict[admissionv1.ValidatingAdmissionPolicy](c, text)
	case "admissionregistration.k8s.io/v1 ValidatingAdmissionPolicyBinding":
		parseStrict[admissionv1.ValidatingAdmissionPolicyBinding](c, text)
	default:
		c.t.Errorf("%s: %s has the unchecked kind %s", c.name, id, kind)
	}
}
