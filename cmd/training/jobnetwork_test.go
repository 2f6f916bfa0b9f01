package training

import (
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mp/app/launch"
	"mp/internal/graphtext"
	"mp/internal/rundir"
	"mp/model"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/cmdtest"
)

const exportedNetworks = "../../model/testdata/networks/"

func TestExportedNetworkIsEmbeddedInJob(t *testing.T) {
	path := exportedNetworks + "convolutions.safetensors"
	s, err := parseJob(t, nil, "places", "--model", path, "--image-size", "96")
	if err != nil {
		t.Fatal(err)
	}
	if s.Model != "convolutions.safetensors" || s.Init != path || s.ImageSize != "96" || s.LR != 0.025 {
		t.Errorf("model %q, init %q, image size %s, lr %g: want the file's network and weights, and resnet18's settings", s.Model, s.Init, s.ImageSize, s.LR)
	}
	if g, err := model.ReadGraph(s.Graph); err != nil || g.Name != "Convolutions" {
		t.Errorf("the job's network is %+v, %v", g, err)
	}
	text, err := s.YAML()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "job.yaml")
	if err := os.WriteFile(file, text, 0o644); err != nil {
		t.Fatal(err)
	}
	if again, err := parseJob(t, nil, "--job", file); err != nil || again != s { // the job file contains the graph
		t.Errorf("reloaded from the job file: got %+v, %v", again, err)
	}
	if other, err := parseJob(t, nil, "--job", file, "--model", "scenenet", "--init", ""); err != nil || other.Graph != "" {
		t.Errorf("another --model keeps the network of the job file: %v", err)
	}
}

func TestFixedInputNetworkSetsImageSize(t *testing.T) {
	path := exportedNetworks + "attention.safetensors"
	if s, err := parseJob(t, nil, "places", "--model", path, "--recipe", "course"); err != nil || s.ImageSize != "128" {
		t.Errorf("image size %s, %v: want 128", s.ImageSize, err)
	}
	if _, err := parseJob(t, nil, "places", "--model", path, "--image-size", "96"); !errors.Is(err, job.ErrConfig) || !strings.Contains(err.Error(), "px images only") {
		t.Errorf("images of 96 pixels: %v, want ErrConfig", err)
	}
	if _, err := parseJob(t, nil, "places", "--model", path, "--image-size", "96:0-1,128:2-"); !strings.HasSuffix(fmt.Sprint(err), "remove --image-size") {
		t.Errorf("a schedule of sizes: got %v, want only the advice to remove it", err)
	}
}

func TestInvalidModelFilesAreRejected(t *testing.T) {
	weights := filepath.Join(t.TempDir(), "weights.safetensors")
	if code, _, errs := cmdtest.Run("checkpoint", "convert", "../../run/checkpoint/testdata/sgd.pth", weights); code != 0 {
		t.Fatal(errs)
	}
	for value, want := range map[string]string{
		weights: "mp_trainer.export", "absent.safetensors": "absent.safetensors", "resnet101": "--model timm/resnet101",
		"mynet": "mp help own-networks", "net.py": "mp help own-networks",
	} {
		if _, err := parseJob(t, nil, "places", "--model", value); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("--model %s: %v, want an error with %q", value, err, want)
		}
	}
}

// A network whose graph exceeds MaxJobBytes trains, and resumes even if the job file lacks the
// graph.
func TestOversizedGraphTrainsAndResumes(t *testing.T) {
	t.Parallel()
	state, err := checkpoint.Read(exportedNetworks + "convolutions.safetensors")
	if err != nil {
		t.Fatal(err)
	}
	graph, err := model.ReadGraph(state.Meta.Network)
	if err != nil {
		t.Fatal(err)
	}
	noise := make([]byte, launch.MaxJobBytes)
	rand.NewChaCha8([32]byte{}).Read(noise)
	long := graphtext.Pack(strings.Replace(graph.Text, `"torch":`, `"note":"`+hex.EncodeToString(noise)+`","torch":`, 1))
	if len(long) <= launch.MaxJobBytes {
		t.Fatalf("a network of %d bytes", len(long))
	}
	state.Meta.Network = long
	file := filepath.Join(t.TempDir(), "long.safetensors")
	if err := checkpoint.Export(file, state); err != nil {
		t.Fatal(err)
	}
	args, runs := cmdtest.ShortTrainArgs(t)
	args = append(args, "--model", file, "--workers", "1", "--pictures=false", "--epochs", "1")
	first := cmdtest.Train(t, args...)
	found, err := filepath.Glob(filepath.Join(runs, "*", rundir.JobFile))
	if err != nil || len(found) != 1 {
		t.Fatal(found, err)
	}
	text, err := os.ReadFile(found[0])
	if err != nil || !strings.Contains(string(text), "\ngraph: ") {
		t.Fatalf("the run's job file has no network: %v", err)
	}
	text = regexp.MustCompile(`(?m)^graph: .*\n`).ReplaceAll(text, nil) // as a coordinator writes it
	if err := os.WriteFile(found[0], text, 0o644); err != nil {
		t.Fatal(err)
	}
	if again := cmdtest.Train(t, "train", "--resume", filepath.Dir(found[0]), "--epochs", "2", "--workers", "1", "--http", "none", "--json"); again.Epochs != 2 || again.SHA256 == first.SHA256 {
		t.Errorf("resumed: %+v after %+v", again, first)
	}
}
