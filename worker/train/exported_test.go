package train_test

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/data/pack"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/testjob"
	"mp/worker/train"
)

// exportedJob returns a job for an exported PyTorch model. Its graph is only in the --init file, as
// if it were too large for the job.
func exportedJob(t *testing.T) job.Spec {
	s := testjob.Short(t, "convolutions.safetensors", 2)
	s.Init, s.ImageSize = "../../model/testdata/networks/convolutions.safetensors", "48"
	return s
}

func TestGraphIsLoadedFromInitFile(t *testing.T) {
	if r := newReplica(t, exportedJob(t), testjob.Images(t)); r.Job.Spec.Graph == "" || r.State.Model.Params.Count() == 0 {
		t.Errorf("got the graph %q, want the one in the file", r.Job.Spec.Graph)
	}
}

// writeScaledNetwork writes a network that returns fc(mean(images)) / 2.
func writeScaledNetwork(t *testing.T, classes []string) string {
	k := int64(len(classes))
	graph, err := json.Marshal(map[string]any{"version": 1, "name": "Scaled", "classes": k, "side": 48, "any_side": true, "result": "%4",
		"values": [][]any{
			{"input"}, {"parameter", "fc.weight", []int64{k, 3}}, {"mean.dim", "%0", []int{2, 3}, false}, {"linear", "%2", "%1"}, {"div.Scalar", "%3", 2},
		}})
	path := filepath.Join(t.TempDir(), "scaled.safetensors")
	if err == nil {
		err = checkpoint.Export(path, &checkpoint.State{
			Meta:  checkpoint.Meta{Network: string(graph), Images: checkpoint.Images{Classes: classes}},
			Model: []checkpoint.Tensor{checkpoint.FromFloat32s("fc.weight", []int64{k, 3}, make([]float32, 3*k))},
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func TestWhatNeedsAHeadIsReportedForScaledLogits(t *testing.T) {
	packs := testjob.Images(t)
	classes := packs[0].Classes()
	reversed := slices.Clone(classes)
	slices.Reverse(reversed)
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(device.Close)
	for _, c := range []struct {
		classes []string
		change  func(*job.Spec)
		want    string // "error" or "warning", then a part of the message
	}{
		{classes, func(*job.Spec) {}, ""},
		{classes[1:], func(*job.Spec) {}, "error no replaceable classifier head"},
		{classes, func(s *job.Spec) { s.Freeze = job.FreezeBackbone }, "error name the layers to freeze"},
		{classes, func(s *job.Spec) { s.LinearProbe = true }, "error no head to fit"},
		{classes, func(s *job.Spec) { s.HeadLRFactor = 10 }, "warning --head-lr-factor has no effect"},
		{reversed, func(*job.Spec) {}, "warning by position, not by name"},
	} {
		spec, got := exportedJob(t), ""
		spec.Init, spec.Threads = writeScaledNetwork(t, c.classes), 1
		c.change(&spec)
		env := train.Env{Device: device, RunDir: t.TempDir(), OnProgress: func() {}, Log: func(topic, text string, isWarning bool) {
			if topic == "init" && isWarning {
				got += "warning " + text
			}
		}}
		r, err := train.New(t.Context(), train.Config{Spec: spec, Data: pack.Dataset{Train: packs[0], Val: packs[1]}, Env: env})
		if err == nil {
			_, err = r.Initialize(t.Context(), "")
			r.Close()
		}
		if err != nil {
			got = fmt.Sprint("error ", err)
		}
		kind, part, _ := strings.Cut(c.want, " ")
		if gotKind, _, _ := strings.Cut(got, " "); gotKind != kind || !strings.Contains(got, part) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

// An attack or bfloat16 changes a shard's gradients and statistics, but only moderately.
func TestExportedModelTrainsWithAttacksAndBFloat16(t *testing.T) {
	p, s := testjob.Images(t), exportedJob(t)
	want := computeShard(t, s, p, 0)
	half := s
	half.Precision = job.BF16
	for name, other := range map[string]job.Spec{
		"bf16": half, "pgd": testjob.Adversarial(t, s, job.AdversarialPGD),
		"free": testjob.Adversarial(t, s, job.AdversarialFree), "trades": testjob.Adversarial(t, s, job.AdversarialTRADES),
	} {
		other.AdvWatchImages = 0
		diff := make([]float32, len(want))
		for i, v := range computeShard(t, other, p, 0) {
			diff[i] = v - want[i]
		}
		if relative := norm(diff) / norm(want); !(relative > 0 && relative < 0.5) {
			t.Errorf("%s: a shard's vector differs by %.3f of its norm", name, relative)
		} else {
			t.Logf("%s: a shard's vector differs by %.3f of its norm", name, relative)
		}
	}
}
