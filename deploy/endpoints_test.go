package deploy

import (
	"fmt"
	"slices"
	"testing"
)

// listCoordinatorEgress returns the ports that are open to any address, and the namespaces whose ports are all open.
func (c *parsedCluster) listCoordinatorEgress() (open []string) {
	for _, p := range c.policies {
		if p.Spec.PodSelector.MatchLabels[componentLabel] != "coordinator" {
			continue
		}
		for _, rule := range p.Spec.Egress {
			if port := rule.Ports[0].Port; port != nil {
				open = append(open, port.String())
			} else {
				open = append(open, rule.To[0].NamespaceSelector.MatchLabels["kubernetes.io/metadata.name"])
			}
		}
	}
	slices.Sort(open)
	return open
}

func TestCoordinatorsReachTheirServers(t *testing.T) {
	patches, err := readPatchFile(t, `patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: "--mlflow=http://mlflow:5000"}
      - {op: add, path: /spec/template/spec/containers/0/env/-, value: {name: MP_CHECKPOINTS, value: "s3://bucket"}}
`)
	if err != nil {
		t.Fatal(err)
	}
	byPatch := DefaultConfig(GPU)
	byPatch.Patches = patches
	byFlags := DefaultConfig(GPU)
	byFlags.MLflow = "https://mlflow.lab.example:8443/path"
	byFlags.Checkpoints = "s3://bucket"
	byFlags.Endpoint = "http://minio.store.svc.cluster.local"

	for want, config := range map[string]Config{"[443 5000 mp]": byPatch, "[80 8443 store]": byFlags} {
		t.Run(want, func(t *testing.T) {
			c := parseCluster(t, want, []byte(renderYAML(t, config)))
			if got := fmt.Sprint(c.listCoordinatorEgress()); got != want {
				t.Errorf("got %s", got)
			}
		})
	}
}
