package prometheus

import (
	"os"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"
)

// Alerts refer only to existing metrics and labels. Prometheus itself adds the namespace label.
func TestAlertsUseExistingMetrics(t *testing.T) {
	labels := exportedLabels(t)
	text, err := os.ReadFile("../../../deploy/kubernetes/components/monitoring/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Spec struct {
			Groups []struct {
				Rules []struct {
					Alert       string            `yaml:"alert"`
					Expr        string            `yaml:"expr"`
					Labels      map[string]string `yaml:"labels"`
					Annotations map[string]string `yaml:"annotations"`
				} `yaml:"rules"`
			} `yaml:"groups"`
		} `yaml:"spec"`
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	alerts := 0
	for _, g := range file.Spec.Groups {
		for _, rule := range g.Rules {
			alerts++
			found, err := findSelectors(rule.Expr)
			if err != nil || len(found) == 0 {
				t.Errorf("%s: got selectors %v, %v; want at least one", rule.Alert, found, err)
			}
			for _, n := range found {
				if labels[n.name] == nil {
					t.Errorf("%s queries the unknown metric %s", rule.Alert, n.name)
					continue
				}
				for _, l := range n.labels {
					if !labels[n.name][l] && l != "namespace" {
						t.Errorf("%s queries %s by the unknown label %s", rule.Alert, n.name, l)
					}
				}
			}
			if rule.Labels["severity"] == "" || rule.Annotations["summary"] == "" || rule.Annotations["description"] == "" {
				t.Errorf("%s lacks a severity, summary or description", rule.Alert)
			}
			if summary := rule.Annotations["summary"]; strings.Contains(summary, "$labels.run") != strings.Contains(rule.Expr, "run)") {
				t.Errorf("%s: the summary must name the run exactly if the query groups by it: %s", rule.Alert, summary)
			}
		}
	}
	if alerts < 5 {
		t.Errorf("got %d alerts, want at least 5", alerts)
	}
}
