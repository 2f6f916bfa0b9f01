package checkpoint

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// The same two tensors are saved in the layouts of different training scripts.
func TestReadTorchCommonLayouts(t *testing.T) {
	weight := FromFloat32s("fc.weight", []int64{2, 3}, []float32{1, 2, 3, 4, 5, 6})
	bias := FromFloat32s("fc.bias", []int64{2}, []float32{7, 7})
	color := func(name string, v ...float32) Tensor { return FromFloat32s(name, []int64{1, 3, 1, 1}, v) }
	// weights writes a state dict; more is raw pickle data that follows its tensors.
	weights := func(p *pickler, prefix, more string) {
		p.writeRaw("}(")
		p.writeString(prefix + "fc.weight")
		p.writeTensor(0, weight)
		p.writeString(prefix + "fc.bias")
		p.writeTensor(1, bias)
		p.writeRaw(more + "u")
	}
	// entry writes a checkpoint dictionary with the weights under key, and one other entry.
	entry := func(key, other, value string) func(p *pickler) {
		return func(p *pickler) {
			p.writeRaw("}(")
			p.writeString(key)
			weights(p, "", "")
			p.writeString(other)
			p.writeRaw(value + "u")
		}
	}
	bare := func(prefix, more string) func(p *pickler) { return func(p *pickler) { weights(p, prefix, more) } }
	text := func(s string) string { return fmt.Sprintf("X%c\x00\x00\x00%s", len(s), s) }
	for _, c := range []struct {
		name, entry string
		write       func(p *pickler)
	}{
		{"argparse.Namespace", "state_dict", entry("state_dict", "args", "cargparse\nNamespace\n)\x81}"+text("lr")+"K\x01sb")},
		{"numpy array", "model", entry("model", "history", "cnumpy._core.multiarray\n_reconstruct\n(cnumpy\nndarray\nK\x00\x85C\x01btR(K\x01K\x03\x85tb")},
		{"set", "net", entry("net", "frozen", "\x8f("+text("a")+"\x90")},
		{"bytes", "network", entry("network", "git", "c_codecs\nencode\n"+text("a")+text("latin1")+"\x86R")},
		{"Counter", "weights", entry("weights", "seen", "ccollections\nCounter\n}"+text("a")+"K\x01s\x85R")},
		{"path", "model_state_dict", entry("model_state_dict", "dir", "cpathlib\nPosixPath\n"+text("/")+"\x85R")},
		{"date", "ema", entry("ema", "on", "cdatetime\ndatetime\nC\x02ab\x85R")},
		{"float keys", "some_net", entry("some_net", "rates", "}G\x3f\xf0\x00\x00\x00\x00\x00\x00K\x01s")},
		{"DataParallel", "", bare("module.", "")},
		{"compiled DataParallel", "", bare("_orig_mod.module.", "")},
		{"Lightning", "", bare("model.", "")},
		{"None among the weights", "", bare("", text("none")+"N")},
		{"extra state", "", bare("", text("fc._extra_state")+"}")},
		{"subclass of a dictionary", "", func(p *pickler) {
			p.writeRaw("cmylib\nMyDict\n)R")
			var inner pickler
			weights(&inner, "", "")
			p.writeRaw(strings.TrimPrefix(inner.b.String(), "}"))
		}},
		{"module", "", func(p *pickler) {
			p.writeRaw("c__main__\nNet\n)\x81}" + text("_modules") + "}" + text("fc") + "ctorch.nn\nLinear\n)\x81}" + text("_parameters") + "}(")
			p.writeString("weight")
			p.writeTensor(0, weight)
			p.writeString("bias")
			p.writeTensor(1, bias)
			p.writeRaw("usbssb")
		}},
		{"best and latest weights", "best_model", func(p *pickler) {
			p.writeRaw("}(")
			p.writeString("state_dict")
			p.writeRaw("}")
			p.writeString("x")
			p.writeTensor(0, weight)
			p.writeRaw("s")
			p.writeString("best_model")
			weights(p, "", "")
			p.writeRaw("u")
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := &pickler{}
			p.writeRaw("\x80\x02")
			c.write(p)
			p.writeRaw(".")
			file := buildZip(t, map[string]string{"a/data.pkl": p.b.String(), "a/data/0": string(weight.Data), "a/data/1": string(bias.Data)})
			got, err := decodeFile(bytes.NewReader(file), int64(len(file)))
			if err != nil {
				t.Fatal(err)
			}
			shown := got.Model
			if got.Best != nil { // Model has the weights to resume from
				compareTensors(t, got.Model, []Tensor{{Name: "x", DType: weight.DType, Shape: weight.Shape, Data: weight.Data}})
				shown = got.Best
			}
			compareTensors(t, shown, []Tensor{bias, weight})
			if got.Entry != c.entry {
				t.Errorf("got entry %q, want %q", got.Entry, c.entry)
			}
		})
	}
	t.Run("normalization layer", func(t *testing.T) {
		inner := weight
		inner.Name = "1.module.fc.weight"
		got, mean, std := stripWrappers([]Tensor{color("0.mean", .485, .456, .406), color("0.std", .5, .5, .25), inner})
		compareTensors(t, got, []Tensor{weight})
		if !slices.Equal(mean, []float64{.485, .456, .406}) || !slices.Equal(std, []float64{.5, .5, .25}) {
			t.Errorf("got mean %v, std %v", mean, std)
		}
		named := func(name string) Tensor { t := weight; t.Name = name; return t }
		for _, tensors := range [][]Tensor{
			{color("mu", .5, .5, .5), color("sigma", .2, .2, .2), weight},
			{color("module.normalizer.new_mean", .5, .5, .5), color("module.normalizer.new_std", .2, .2, .2), named("module.model.fc.weight"),
				named("module.attacker.model.fc.weight"), color("module.attacker.normalize.new_mean", .5, .5, .5)},
		} {
			got, mean, std := stripWrappers(tensors)
			compareTensors(t, got, []Tensor{weight})
			if !slices.Equal(mean, []float64{.5, .5, .5}) || !slices.Equal(std, []float64{.2, .2, .2}) {
				t.Errorf("%s: got mean %v, std %v", tensors[0].Name, mean, std)
			}
		}
	})
}

// A file with several networks is an error, not a guess.
func TestReadTorchRejectsAmbiguousWeights(t *testing.T) {
	w := FromFloat32s("w", []int64{1, 1}, []float32{1})
	p := &pickler{}
	p.writeRaw("\x80\x02}(")
	for _, name := range []string{"generator", "critic"} {
		p.writeString(name)
		p.writeRaw("}")
		p.writeString("w")
		p.writeTensor(0, w)
		p.writeRaw("s")
	}
	p.writeRaw("u.")
	file := buildZip(t, map[string]string{"a/data.pkl": p.b.String(), "a/data/0": string(w.Data)})
	if _, err := decodeFile(bytes.NewReader(file), int64(len(file))); err == nil || !strings.Contains(err.Error(), "generator, critic") {
		t.Errorf("got %v, want an error that names both", err)
	}
}
