package train

import (
	"slices"
	"testing"

	"mp/data/imagenet"
	"mp/internal/job"
	"mp/model"
	"mp/model/network"
	"mp/ops"
)

func TestImageNetTeacherKeepsTheDatasetsLogits(t *testing.T) {
	bias := make([]float32, imagenet.Classes)
	bias[1], bias[281] = 1, 281
	for name, classes := range map[string][]string{"English names": imagenet.Names(), "no names": nil} {
		t.Run(name, func(t *testing.T) {
			arrays := map[string]model.Array{"fc.bias": {Shape: []int64{imagenet.Classes}, Data: ops.BytesOf(bias)}}
			n := network.Network{Arch: job.ModelResNet18, Classes: classes, Arrays: arrays}
			adapted, err := adaptTeacher(n, job.Spec{Channels: 3}, []string{"n02123045", "n01443537"})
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
	st := State{Job: &Job{}}
	if got := st.Job.respellClasses(st.env, imagenet.Names(), imagenet.Classes)[0]; got != "tench" {
		t.Errorf("got %s, want tench", got)
	}
}
