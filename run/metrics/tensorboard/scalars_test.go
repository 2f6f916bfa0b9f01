package tensorboard

import (
	"reflect"
	"slices"
	"testing"

	"mp/run/metrics"
)

func TestScalarsOfATrainingMethodHaveCurves(t *testing.T) {
	scalars := metrics.Scalars{"kl": -2.5}
	for tag, e := range map[string]metrics.Event{
		"method/kl":          {Step: &metrics.Step{Scalars: scalars}},
		"method_by_epoch/kl": {Epoch: &metrics.Epoch{Scalars: scalars}},
	} {
		entries, err := (&Sink{}).entries(e)
		isWanted := func(v tagValue) bool { return reflect.DeepEqual(v, scalarValue(tag, -2.5)) }
		if err != nil || !slices.ContainsFunc(entries[0].values, isWanted) {
			t.Errorf("no value of %s in %v, %v", tag, entries, err)
		}
	}
}
