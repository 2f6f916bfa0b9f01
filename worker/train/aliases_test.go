package train

import (
	"errors"
	"slices"
	"testing"

	"mp/data/imagenet"
	"mp/model"
	"mp/model/network"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
)

func TestImageNetTeacherKeepsTheDatasetsLogits(t *testing.T) {
	bias := make([]float32, imagenet.Classes)
	bias[1], bias[281] = 1, 281
	for name, classes := range map[string][]string{"English names": imagenet.Names(), "no names": nil} {
		t.Run(name, func(t *testing.T) {
			arrays := map[string]model.Array{"fc.bias": {Shape: []int64{imagenet.Classes}, Data: ops.BytesOf(bias)}}
			n := network.Network{Arch: job.ModelResNet18, Classes: classes, Arrays: arrays}
			adapted, err := AdaptTeacher(n, TeacherUse{Classes: []string{"n02123045", "n01443537"}, Channels: 3, Logits: true})
			if err != nil {
				t.Fatal(err)
			}
			if got, want := adapted.Arrays["fc.bias"].Data, ops.BytesOf([]float32{281, 1}); !slices.Equal(got, want) {
				t.Errorf("got the bias %x, want %x", got, want)
			}
		})
	}
}

func TestJobsWithoutClassAliasesKeepTheSavedNames(t *testing.T) {
	n, _ := MatchInit(network.Network{Classes: imagenet.Names()}, job.Spec{}, imagenet.IDs())
	if got := n.Classes[0]; got != "tench" {
		t.Errorf("got %s, want tench", got)
	}
}

func TestTeacherAndInitMatchClassesAsEvaluationDoes(t *testing.T) {
	for name, c := range map[string]struct {
		classes, dataset []string
		output           string
		bias, want       []float32
	}{
		"numeric labels": {[]string{"cat", "dog"}, []string{"1", "0"}, "", []float32{3, 4}, []float32{4, 3}},
		"one logit":      {[]string{"cat"}, []string{"cat", "dog"}, checkpoint.OutputSigmoid, []float32{3}, []float32{3, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			arrays := map[string]model.Array{"fc.bias": {Shape: []int64{int64(len(c.bias))}, Data: ops.BytesOf(c.bias)}}
			n := network.Network{Arch: job.ModelResNet18, Classes: c.classes, Arrays: arrays, Output: c.output}
			asTeacher, teacherErr := AdaptTeacher(n, TeacherUse{Classes: c.dataset, Channels: 3, Logits: true})
			matched, classes := MatchInit(n, job.Spec{ClassIndices: true}, c.dataset)
			asInit, initErr := matched.Reorder(classes, nil)
			if err := errors.Join(teacherErr, initErr); err != nil {
				t.Fatal(err)
			}
			for option, got := range map[string]network.Network{"--teacher": asTeacher, "--init": asInit} {
				if bias := got.Arrays["fc.bias"].Data; !slices.Equal(bias, ops.BytesOf(c.want)) {
					t.Errorf("%s: got the bias %x, want %v", option, bias, c.want)
				}
			}
		})
	}
}
