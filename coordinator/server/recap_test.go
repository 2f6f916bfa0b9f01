package server

import (
	"slices"
	"testing"
	"time"

	"mp/run/metrics"
)

func TestRecapFillsGapsInLogs(t *testing.T) {
	dir := t.TempDir()
	files, err := metrics.NewJSONL(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close()
	log, now := &runLog{files: metrics.Tee{files}, seen: map[uint64]bool{}}, time.Now()
	epochs := []metrics.Validation{{Epoch: 1}, {Epoch: 2}, {Epoch: 3}}
	recap := metrics.Event{Kind: metrics.KindRecap, Recap: &metrics.Recap{Validations: epochs}}
	for i, e := range []metrics.Event{{Kind: metrics.KindStart, Start: &metrics.Start{}}, {Kind: metrics.KindValidation, Validation: &epochs[0]}, recap, recap} {
		e.Time, e.Origin = now.Add(time.Duration(i)), &metrics.Origin{Stream: now, Sequence: uint64(i + 1)}
		log.Emit(e)
	}
	var got []int
	err = (&metrics.Tail{Dir: dir}).Read(func(e metrics.Event) error {
		if e.Validation != nil {
			got = append(got, e.Validation.Epoch)
		} else if e.Start == nil {
			t.Errorf("the logs have a %s", e.Kind)
		}
		return nil
	})
	if err != nil || !slices.Equal(got, []int{1, 2, 3}) {
		t.Errorf("the logs have the validations of epochs %v, %v", got, err)
	}
}
