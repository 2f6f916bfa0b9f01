package model

import (
	"compress/gzip"
	"encoding/json"
	"errors"
	"maps"
	"math"
	"os"
	"testing"
)

func readHubGraph(t *testing.T, name string) *Graph {
	t.Helper()
	f, err := os.Open("hub/graphs/" + name + ".json.gz")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	text, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	var file struct{ Graph json.RawMessage }
	if err := json.NewDecoder(text).Decode(&file); err != nil {
		t.Fatal(err)
	}
	g, err := ReadGraph(string(file.Graph))
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// listDrops applies the rates in turn, and returns the probability of each drop path by the layer that precedes it.
func listDrops(t *testing.T, g *Graph, rates ...float64) map[string]float64 {
	t.Helper()
	for _, rate := range rates {
		var err error
		if g, err = g.WithDropPath(rate); err != nil {
			t.Fatal(err)
		}
	}
	drops, paths := map[string]float64{}, g.findDeepestPaths()
	for i, v := range g.nodes {
		if p := paths[i]; v.op == "drop_path" {
			for p.layer == "" {
				p = paths[p.parent]
			}
			drops[p.layer] = v.args[1].(float64)
		}
	}
	return drops
}

func isSameRate(a, b float64) bool { return math.Abs(a-b) < 1e-6 }

func TestDropPathMatchesTimmAndTransformers(t *testing.T) {
	text, err := os.ReadFile("testdata/droppath.json")
	if err != nil {
		t.Fatal(err)
	}
	var golden map[string]map[string]float64
	if err := json.Unmarshal(text, &golden); err != nil {
		t.Fatal(err)
	}
	for name, want := range golden {
		t.Run(name, func(t *testing.T) {
			if got := listDrops(t, readHubGraph(t, name), 0.3); !maps.EqualFunc(got, want, isSameRate) {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
	// transformers has no drop path for these, so they get that of their counterparts in timm.
	for name, counterpart := range map[string]string{"resnet-50": "resnet50", "vit-base-patch16-224": "vit_tiny_patch16_224"} {
		t.Run(name, func(t *testing.T) {
			if got := listDrops(t, readHubGraph(t, name), 0.3); len(got) != len(golden[counterpart]) {
				t.Errorf("got %v, want as many as %v", got, golden[counterpart])
			}
		})
	}
	t.Run("existing rates are scaled", func(t *testing.T) {
		if got := listDrops(t, readHubGraph(t, "resnet18"), 0.1, 0.3); !maps.EqualFunc(got, golden["resnet18"], isSameRate) {
			t.Errorf("got %v, want %v", got, golden["resnet18"])
		}
	})
}

func TestDropPathNeedsResidualBlocks(t *testing.T) {
	g, err := ReadGraph(`{"version":3,"classes":2,"side":16,"result":"%2","values":[["input"],["relu","%0"],["add.Tensor","%0","%1"]]}`)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := g.WithDropPath(0.1); !errors.Is(err, ErrConfig) {
		t.Errorf("got %v, want ErrConfig", err)
	}
}
