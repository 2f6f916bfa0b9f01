package evaluation

import (
	"math"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mp/app/eval/adversarial"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/test/testcluster"
)

// noisyGraph is a linear classifier whose input is multiplied by noise of mean 1 and standard deviation 2.
const noisyGraph = `{"version":3,"name":"Noisy","classes":4,"side":16,"constants":[],"result":"%7","values":[["parameter","head.weight",[4,768]],["input"],
["flatten.using_ints","%1",1],["random","%2","normal",true],["mul.Scalar","%3",2.0],["add.Scalar","%4",1.0],["mul.Tensor","%2","%5"],["linear","%6","%0"]]}`

// writeNoisyModel writes noisyGraph. Class 0 has small weights of alternating signs, and the others none.
func writeNoisyModel(t *testing.T) string {
	t.Helper()
	weights, path := make([]float32, 4*768), filepath.Join(t.TempDir(), "noisy.safetensors")
	for i := range 768 {
		weights[i] = .002 * float32(1-2*(i%2))
	}
	head := checkpoint.Tensor{Name: "head.weight", DType: checkpoint.F32, Shape: []int64{4, 768}, Data: ops.BytesOf(weights)}
	state := &checkpoint.State{Meta: checkpoint.Meta{Arch: filepath.Base(path), Network: noisyGraph}, Model: []checkpoint.Tensor{head}}
	if err := checkpoint.Export(path, state); err != nil {
		t.Fatal(err)
	}
	return path
}

// attackAndSave runs mp attack, and returns its first row and its images.
func attackAndSave(t *testing.T, dir string, args ...string) (adversarial.Row, []float32) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "set.safetensors")
	row := runAttackRows(t, dir, append(args, "--save", file)...)[0]
	state, err := checkpoint.Read(file)
	if err != nil {
		t.Fatal(err)
	}
	images, _ := checkpoint.Find(state.Model, "images")
	row.Seconds, row.Settings.Batch = 0, 0
	return row, images.Float32s()
}

// The mean of N gradients has the sign of the expected one with the probability Phi(sqrt(N) / 2). Only one warns.
func TestEOTAveragesNoiseOfExportedNetwork(t *testing.T) {
	t.Parallel()
	dir, _ := newAttackFixture(t)
	args := []string{"--checkpoint", writeNoisyModel(t), "--attack", "fgsm", "--targeted", "0"}
	_, clean := attackAndSave(t, dir, append(args, "--eps", "1e-9")...)
	for _, passes := range []int{1, 4, 16} {
		row, images := attackAndSave(t, dir, append(args, "--eps", "0.01", "--loss", "cw", "--eot", strconv.Itoa(passes))...)
		var right, all float64
		for i, v := range images {
			if clean[i] > .02 && clean[i] < .98 {
				all++
				if (v > clean[i]) == (i%2 == 0) {
					right++
				}
			}
		}
		if want := math.Erfc(-math.Sqrt(float64(passes))/2/math.Sqrt2) / 2; !(math.Abs(right/all-want) < .03) {
			t.Errorf("--eot %d: %g of %g pixels follow the expected gradient, want a fraction of %.3f", passes, right, all, want)
		}
		warns := slices.ContainsFunc(row.Warnings, func(w string) bool { return strings.HasPrefix(w, "randomised network") })
		if warns != (passes == 1) {
			t.Errorf("--eot %d: warnings %q", passes, row.Warnings)
		}
	}
}

func TestRandomizedAttacksAreIndependentOfBatchesAndWorkers(t *testing.T) {
	t.Parallel()
	k := testcluster.New(t, testcluster.Config{})
	k.StartWorker("1")
	k.StartWorker("2")
	k.WaitForWorkers(2)
	common := []string{"--checkpoint", writeNoisyModel(t), "--images", "7", "--steps", "3", "--eps", "0.1", "--precision", "fp64", "--every-step=false"}
	for _, options := range []string{"--attack pgd --restarts 2 --smallest-eps", "--attack autoattack --eot 2", "--attack pgd --smoothing 0.25 --eot 2 --smoothing-n0 5 --smallest-eps"} {
		args := slices.Concat(common, strings.Fields(options))
		want, wantImages := attackAndSave(t, k.DataDir(), args...)
		for _, more := range [][]string{{"-b", "1"}, {"-b", "3", "--coordinator", k.Addresses()}} {
			got, images := attackAndSave(t, k.DataDir(), slices.Concat(args, more)...)
			if !slices.Equal(images, wantImages) || !reflect.DeepEqual(got, want) {
				t.Errorf("%s %s: equal images %t, row\n%+v, want\n%+v", options, more, slices.Equal(images, wantImages), got, want)
			}
		}
	}
}
