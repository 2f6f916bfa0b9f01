package model

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"mp/internal/graphtext"
	"mp/ops"
)

// A graph that ReadGraph accepts is the same after compression, and keeps its tensors' names when its head is resized.
func FuzzGraph(f *testing.F) {
	constant := graphtext.Pack("\x00\x00\x80\x3f")
	const linear = `{"version":3,"name":"Net","classes":4,"side":16,"layers":{"pool":"%3"},"kept":{"scale":0},"frozen":["fc"],"result":"%4",` +
		`"constants":[{"type":"float32","shape":[1],"data":"CONSTANT"}],"values":[["parameter","fc.weight",[4,3]],["buffer","fc.bias",[4]],["input"],` +
		`["mean.dim","%2",[2,3],false],["linear","%3","%0","%1"]]}`
	const twoHeads = `{"version":1,"classes":2,"side":16,"two_heads":true,"result":"%8","values":[["parameter","a.weight",[2,3]],["input"],` +
		`["parameter","b.weight",[2,3]],["chunk","%1",2],["item","%3",0],["linear","%4","%0"],["linear","%4","%2",null],["add.Tensor","%5","%6"],` +
		`["div.Scalar","%7",2],["reshape","%1",[{"batch":1},{"patch":4},-1]],["random","%1","normal",true],["pad_same","%1",3,2,"-inf"]]}`
	f.Add(strings.Replace(linear, "CONSTANT", constant, 1))
	f.Add(twoHeads)
	const structure = `"version":4,"structure":{"aliases":{"head.weight":"fc.weight"},"assumed":{"scale":0},"frozen":["fc.bias"],` +
		`"heads":[{"weight":"fc.weight","bias":"fc.bias","features":"%3","axis":1}],"maps":[{"names":["in"],"value":"%2","layout":"NCHW"}]}`
	f.Add(strings.NewReplacer("CONSTANT", constant, `"version":3`, structure).Replace(linear))
	f.Fuzz(func(t *testing.T, text string) {
		g, err := ReadGraph(text)
		if err != nil {
			if !errors.Is(err, ErrConfig) {
				t.Fatalf("got %v, want ErrConfig", err)
			}
			return
		}
		packed := graphtext.Pack(g.Text)
		if again, err := ReadGraph(packed); err != nil || again.Text != g.Text {
			t.Errorf("the compressed graph differs: %v", err)
		}
		resized, err := g.WithClasses(7)
		if err != nil {
			return // the larger head may exceed a limit
		}
		if got, want := slices.Sorted(maps.Keys(resized.Shapes())), slices.Sorted(maps.Keys(g.Shapes())); !slices.Equal(got, want) {
			t.Errorf("with another head, the graph has the tensors %q, want %q", got, want)
		}
	})
}

// graphLeaves are the first values of a generated graph: images, tensors of several ranks and integer indices.
const graphLeaves = `[["input"],["parameter","conv.weight",[3,3,3,3]],["parameter","conv.bias",[3]],["parameter","fc.weight",[8,8]],` +
	`["parameter","fc.bias",[8]],["buffer","bn.running_var",[3]],["arange",3],["flatten.using_ints","%0",1,2]]`

// choices turns the fuzzer's bytes into decisions. It continues with zeros.
type choices []byte

func (c *choices) next(n int) (choice int) {
	if len(*c) > 0 {
		choice, *c = int((*c)[0])%n, (*c)[1:]
	}
	return choice
}

// drawArgument returns a JSON value of a type code. Integers are small, so that tensors are.
func (c *choices) drawArgument(code string, values int) any {
	if strings.Contains(code, "?") && c.next(4) == 3 {
		return nil
	}
	switch code[0] {
	case 'T':
		return fmt.Sprintf("%%%d", c.next(values))
	case 'L', 'I':
		list := []any{}
		for range (c.next(5) + 2) % 5 {
			list = append(list, c.drawArgument(map[byte]string{'L': "T", 'I': "i"}[code[0]], values))
		}
		return list
	case 'f':
		return []any{json.Number("0.5"), json.Number("0.0"), json.Number("1.0"), json.Number("-1.0"), "inf", "nan"}[c.next(6)]
	case 'b':
		return c.next(2) == 1
	case 'x':
		words := strings.Fields("float int64 bool uint8 none tanh same valid reflect constant floor normal uniform bernoulli nchw,c->nhw ii")
		return words[c.next(len(words))]
	}
	return []any{1, 0, 2, 3, -1, 8, -2, map[string]int{"batch": 1}, map[string]int{"patch": 4}}[c.next(9)]
}

// weightedOperations repeats the operations that the compiler maps to custom kernels.
func weightedOperations() []string {
	custom := strings.Fields("conv2d linear batch_norm layer_norm max_pool2d scaled_dot_product_attention matmul add.Tensor relu gelu dropout drop_path")
	return append(slices.Repeat(custom, 5), Operations()...)
}

// drawGraph returns a graph of up to three operations with arguments of the right types, and any values.
func (c *choices) drawGraph(t *testing.T) string {
	var values [][]any
	if err := json.Unmarshal([]byte(graphLeaves), &values); err != nil {
		t.Fatal(err)
	}
	names, signatures := weightedOperations(), operations()
	for n := 0; n < 3 && len(*c) > 0; n++ {
		name := names[c.next(len(names))]
		value := []any{name}
		for i, code := range signatures[name].argTypes {
			if i >= signatures[name].minArgs() && c.next(4) == 3 {
				break
			}
			value = append(value, c.drawArgument(code, len(values)))
		}
		if values = append(values, value); signatures[name].returnsList {
			values = append(values, []any{"item", fmt.Sprintf("%%%d", len(values)-1), c.next(3)})
		}
	}
	text, err := json.Marshal(map[string]any{"version": graphVersion, "classes": 2, "side": 8, "values": values, "result": fmt.Sprintf("%%%d", len(values)-1)})
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// The arguments of a valid graph reach libtorch and the custom kernels. Those that make no sense are an error in the
// input, and do not end the process.
func FuzzGraphOperations(f *testing.F) {
	// The choices of a valid convolution and a valid linear layer start most seeds.
	for i := range weightedOperations() {
		arguments := [][]byte{{0, 1, 0, 0, 2}, {0, 3, 0, 0, 4}, {0}}[i%12%3]
		f.Add(slices.Concat([]byte{byte(i)}, arguments, make([]byte, 14)), i/12%2 == 0)
	}
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		f.Fatal(err)
	}
	defer d.Close()
	f.Fuzz(func(t *testing.T, b []byte, tuned bool) {
		text := new(choices(b)).drawGraph(t)
		t.Log(text)
		g, err := ReadGraph(text)
		if err == nil {
			err = d.Do(t.Context(), func(s *ops.Scope) error {
				m, err := New(s, "net.safetensors", Options{Classes: g.Classes, Graph: g, Kernels: ops.Kernels{TunedProducts: tuned}, ChannelsLast: tuned})
				if err == nil {
					m.Free()
				}
				return err
			})
		}
		if err != nil && !errors.Is(err, ErrConfig) {
			t.Errorf("got %v, want ErrConfig", err)
		}
	})
}
