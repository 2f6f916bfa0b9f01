package network

import (
	"path/filepath"
	"strings"
	"testing"

	"mp/data/input"
	"mp/run/checkpoint"
)

// A variant that the tensors do not determine is reported, and a recorded architecture cannot be
// overridden.
func TestVariantsWithTheSameTensors(t *testing.T) {
	const (
		wrn    = "block1.layer.0.conv1 block1.layer.1.conv1"
		small  = "stage3.conv2"
		dm     = "layer.0.block.0.conv_0"
		preact = "layer4.0.conv1 layer4.1.conv1 layer4.1.conv2 layer4.0.shortcut.0 bn"
	)
	for _, c := range []struct{ layers, recorded, flag, want, message string }{
		{wrn, "", "", "wrn-16-2", "not --model wrn-16-2-silu"},
		{wrn, "", "wrn-16-2-silu", "wrn-16-2-silu", ""},
		{wrn, "wrn-16-2-silu", "", "wrn-16-2-silu", ""},
		{wrn, "wrn-16-2-silu", "wrn-16-2", "", "trained as wrn-16-2-silu"},
		{small, "", "", "smallnet", "not --model smallnet-silu"},
		{small, "smallnet", "", "smallnet", ""},
		{small, "smallnet-silu", "", "smallnet-silu", ""},
		{small, "smallnet-silu", "smallnet", "", "trained as smallnet-silu"},
		{small, "smallnet", "smallnet-silu", "", "trained as smallnet:"},
		{dm, "wrn-10-2", "", "dm-wrn-10-2-silu", "assuming"},
		{preact, "resnet18", "", "", "--model preactresnet18-rawskip"},
		{preact, "preactresnet18-rawskip", "", "preactresnet18-rawskip", ""},
	} {
		state := &checkpoint.State{Meta: checkpoint.Meta{Arch: c.recorded, Job: []byte("{}")}}
		for layer := range strings.FieldsSeq(c.layers) {
			state.Model = append(state.Model, checkpoint.FromFloat32s(layer+".weight", []int64{32}, make([]float32, 32)))
		}
		path := filepath.Join(t.TempDir(), "net.safetensors")
		if err := checkpoint.Export(path, state); err != nil {
			t.Fatal(err)
		}
		n, err := Read(File{Path: path, Arch: c.flag})
		message := strings.Join(n.Warnings, "; ")
		if err != nil {
			message = err.Error()
		}
		messageMatches := strings.Contains(message, c.message) && (c.message != "" || message == "")
		if n.Arch != c.want || !messageMatches {
			t.Errorf("%+v: got %q and %q", c, n.Arch, message)
		}
	}
}

func TestNormalizationOfCIFARNetworksIsNotGuessed(t *testing.T) {
	for name, wantErr := range map[string]bool{"wrn-28-10": true, "resnet110": true, "resnet50": false, "resnet18": false} {
		err := CheckNormalization("f", name, input.Spec{})
		if (err != nil) != wantErr || CheckNormalization("f", name, input.Default(32)) != nil {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
