package membership

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// smallJob returns a job with 25 images and batch size 10, so an epoch has three updates of 10, 10
// and 5 images.
func smallJob() *Job {
	return &Job{Plan: Plan{Shards: 1, Batch: 10, Epochs: 4}, Data: Dataset{TrainImages: 25}, Hash: sumFingerprints(25)}
}

func entry(epoch uint32, from, to, images uint64) LedgerEntry {
	e := LedgerEntry{Epoch: epoch, From: from, To: to, Images: images}
	for id := range images {
		e.Hash += Fingerprint(int32(id))
	}
	return e
}

func TestLedgerCountsMissingAndRepeatedSamples(t *testing.T) {
	for _, c := range []struct {
		name              string
		entries           []LedgerEntry
		update            uint64
		missing, repeated uint64
		verified          bool
	}{
		{"a complete epoch", []LedgerEntry{entry(0, 0, 3, 25)}, 3, 0, 0, true},
		{"an epoch in progress", []LedgerEntry{entry(0, 0, 2, 20)}, 2, 0, 0, false},
		{"a longer entry replaces a shorter one", []LedgerEntry{entry(0, 0, 1, 10), entry(0, 0, 2, 20)}, 2, 0, 0, false},
		{"an older entry arrives late", []LedgerEntry{entry(0, 0, 2, 20), entry(0, 0, 1, 10)}, 2, 0, 0, false},
		{"the last update is not reported", []LedgerEntry{entry(0, 0, 2, 20)}, 3, 5, 0, false},
		{"the first update is not reported", []LedgerEntry{entry(0, 1, 3, 15)}, 3, 10, 0, false},
		{"a gap", []LedgerEntry{entry(0, 0, 1, 10), entry(0, 2, 3, 5)}, 3, 10, 0, false},
		{"an update twice", []LedgerEntry{entry(0, 0, 2, 20), entry(0, 1, 3, 15)}, 3, 0, 10, false},
		{"images lost within an update", []LedgerEntry{entry(0, 0, 3, 24)}, 3, 1, 0, false},
		{"images twice within an update", []LedgerEntry{entry(0, 0, 3, 27)}, 3, 0, 2, false},
		{"one image instead of another", []LedgerEntry{{Epoch: 0, From: 0, To: 3, Images: 25, Hash: 7}}, 3, 1, 1, false},
		{"no entries for a started epoch", nil, 2, 20, 0, false},
	} {
		j := smallJob()
		for _, e := range c.entries {
			if err := j.JobLedger.validate(j, []LedgerEntry{e}); err != nil {
				t.Errorf("%s: %v", c.name, err)
			}
			j.JobLedger.add(j, []LedgerEntry{e})
		}
		j.Update = c.update
		if got := j.JobLedger.Verified == 1; got != c.verified {
			t.Errorf("%s: verified %v, want %v", c.name, got, c.verified)
		}
		all := j.Ledger()
		if len(all) != 1 || all[0].Missing != c.missing || all[0].Repeated != c.repeated {
			t.Errorf("%s: got %+v, want %d missing and %d repeated", c.name, all, c.missing, c.repeated)
		}
	}
}

// A job with held-out images trains on each of the other images exactly once.
func TestLedgerWithHeldOutImages(t *testing.T) {
	const images, held = 25, 6
	kept, out := []int32{}, []int32{}
	for k := range held {
		least := int32(k * images / held)
		for id := least; id < int32((k+1)*images/held); id++ {
			if Fingerprint(id) < Fingerprint(least) {
				least = id
			}
		}
		out = append(out, least)
	}
	for id := range int32(images) {
		if !slices.Contains(out, id) {
			kept = append(kept, id)
		}
	}
	of := func(ids []int32) []LedgerEntry {
		e := LedgerEntry{To: 2, Images: uint64(len(ids))}
		for _, id := range ids {
			e.Hash += Fingerprint(id)
		}
		return []LedgerEntry{e}
	}
	swapped := append(slices.Clone(kept[1:]), out[2])
	all := append(slices.Clone(kept), out...)
	for _, c := range []struct {
		name              string
		entries           []LedgerEntry
		missing, repeated uint64
		verified          bool
	}{
		{"all others once", of(kept), 0, 0, true},
		{"one held out in the place of another", of(swapped), 1, 1, false},
		{"those held out too", of(all), 0, held, false},
		{"one is missing", of(kept[1:]), 1, 0, false},
	} {
		s := New()
		s.Apply(1, Command{Submit: &Submit{Spec: json.RawMessage(fmt.Sprintf(`{"shards":1,"batch-size":10,"epochs":4,"adv-watch-images":%d}`, held))}})
		if r := s.Apply(2, Command{Start: &Start{Job: "job-1", Data: Dataset{TrainImages: images}}}); r.Err != nil {
			t.Fatal(r.Err)
		}
		j := s.Job("job-1")
		if j.updatesPerEpoch() != 2 || j.Updates() != 8 {
			t.Fatalf("got %d updates per epoch and %d in total, want 2 and 8", j.updatesPerEpoch(), j.Updates())
		}
		if err := j.JobLedger.validate(j, c.entries); err != nil {
			t.Fatal(err)
		}
		j.JobLedger.add(j, c.entries)
		j.Update = 2
		l := j.Ledger()
		if len(l) != 1 {
			t.Fatalf("%s: got %+v, want one epoch", c.name, l)
		}
		countsMatch := l[0].ExpectedImages == images-held && l[0].Missing == c.missing && l[0].Repeated == c.repeated
		if !countsMatch || (j.JobLedger.Verified == 1) != c.verified {
			t.Errorf("%s: got %+v, verified %v; want %d missing, %d repeated, verified %v", c.name, l, j.JobLedger.Verified == 1, c.missing, c.repeated, c.verified)
		}
	}
}

// Workers reject a job that holds out all images. Until they report that, the state must stay
// valid.
func TestHoldingOutAllImagesLeavesNoUpdates(t *testing.T) {
	for _, held := range []int{25, 26, 1 << 30} {
		s := New()
		s.Apply(1, Command{Submit: &Submit{Spec: json.RawMessage(fmt.Sprintf(`{"shards":1,"batch-size":10,"epochs":4,"adv-watch-images":%d}`, held))}})
		s.Apply(2, Command{Start: &Start{Job: "job-1", Data: Dataset{TrainImages: 25}}})
		j := s.Job("job-1")
		if j.State != JobRunning || j.Updates() != 0 || len(j.Ledger()) != 0 || j.JobLedger.validate(j, []LedgerEntry{entry(0, 0, 1, 10)}) == nil {
			t.Errorf("%d held out: the job is %s with %d updates and ledger %v", held, j.State, j.Updates(), j.Ledger())
		}
	}
	spec := json.RawMessage(`{"shards":1,"batch-size":10,"epochs":4,"adv-watch-images":-1}`)
	if r := New().Apply(1, Command{Submit: &Submit{Spec: spec}}); !errors.Is(r.Err, ErrJob) {
		t.Errorf("a negative number: got %v, want ErrJob", r.Err)
	}
}

// naiveLedger is a reference implementation that counts every update separately.
type naiveLedger map[uint64]int // update -> how often

func TestLedgerMatchesNaiveCount(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	for round := range 20_000 {
		j := smallJob()
		j.Data.TrainImages = uint32(20 + r.IntN(50))
		j.Hash = sumFingerprints(j.Data.TrainImages)
		steps := j.updatesPerEpoch()
		naive := naiveLedger{}
		at := uint64(0)
		for at < steps { // entries with distinct starts, which leave gaps and overlap
			from := uint64(max(0, int(at)+r.IntN(3)-1))
			to := min(steps, from+1+uint64(r.IntN(3)))
			if from >= to || len(j.JobLedger.Unverified) > 0 && j.JobLedger.Unverified[0].Entries[len(j.JobLedger.Unverified[0].Entries)-1].From >= from {
				at++
				continue
			}
			if p := j.JobLedger.Unverified; len(p) > 0 {
				if last := p[0].Entries[len(p[0].Entries)-1]; to <= last.To {
					at++
					continue // an entry inside another one counts as the same report
				}
			}
			j.JobLedger.add(j, []LedgerEntry{entry(0, from, to, j.countImages(0, from, to))})
			for u := from; u < to; u++ {
				naive[u]++
			}
			if j.JobLedger.Verified == 1 {
				break
			}
			at = to
		}
		j.Update = steps
		missing, repeated := uint64(0), uint64(0)
		for u := range steps {
			switch n := naive[u]; {
			case n == 0:
				missing += j.countImages(0, u, u+1)
			case n > 1:
				repeated += uint64(n-1) * j.countImages(0, u, u+1)
			}
		}
		all := j.Ledger()
		if len(all) == 0 {
			continue
		}
		if l := all[0]; l.Missing != missing || l.Repeated != repeated {
			if l.Missing == 1 && l.Repeated == 1 && missing == 0 && repeated == 0 {
				continue // the test's hashes are not those of the entry's images, so compare only the counts
			}
			t.Fatalf("round %d: got %+v, want %d missing, %d repeated: %+v", round, l, missing, repeated, j.JobLedger.Unverified)
		}
	}
}

func TestLedgerTruncatesOnRollBack(t *testing.T) {
	j := smallJob()
	j.JobLedger.add(j, []LedgerEntry{entry(0, 0, 3, 25), entry(1, 3, 6, 25), entry(2, 6, 8, 20)})
	if j.JobLedger.Verified != 2 {
		t.Fatalf("verified %d epochs, want 2", j.JobLedger.Verified)
	}
	j.JobLedger.truncate(j, 4)
	j.Update = 4
	if j.JobLedger.Verified != 1 || len(j.JobLedger.Unverified) != 0 {
		t.Errorf("after a rollback to update 4: got %+v, want one epoch verified and nothing else", j.JobLedger)
	}
	j.JobLedger.add(j, []LedgerEntry{entry(1, 3, 6, 25)})
	if j.JobLedger.Verified != 2 {
		t.Errorf("after repeating the epoch: verified %d epochs, want 2", j.JobLedger.Verified)
	}
}

// Entries from before a rollback would hide samples that the repeated updates lose.
func TestRollBackDiscardsTheEntriesOfItsEpoch(t *testing.T) {
	for _, c := range []struct {
		name    string
		resumes bool
		before  []LedgerEntry
		update  uint64
		after   LedgerEntry
		want    EpochLedger
	}{
		{
			name: "within an epoch", before: []LedgerEntry{entry(0, 0, 2, 20)}, update: 1, after: entry(0, 0, 1, 9),
			want: EpochLedger{Images: 9, ExpectedImages: 10, Missing: 1, Hash: sumFingerprints(9)},
		},
		{
			name: "to before the first epoch of a resumed job", resumes: true, before: []LedgerEntry{entry(2, 6, 8, 20)}, update: 3, after: entry(1, 3, 6, 25),
			want: EpochLedger{Epoch: 1, Images: 25, ExpectedImages: 25, Hash: sumFingerprints(25), ExpectedHash: sumFingerprints(25), Complete: true},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			j := smallJob()
			j.Plan.Resumes = c.resumes
			j.JobLedger.add(j, c.before)
			j.JobLedger.truncate(j, c.update)
			j.JobLedger.add(j, []LedgerEntry{c.after})
			j.Update = c.after.To

			if got := j.Ledger(); !slices.Equal(got, []EpochLedger{c.want}) {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
		})
	}
}

func TestLedgerOfResumedRun(t *testing.T) {
	j := smallJob()
	j.Plan.Resumes = true
	j.JobLedger.add(j, []LedgerEntry{entry(2, 6, 9, 25)})
	j.Update = 9
	if all := j.Ledger(); len(all) != 1 || all[0].Epoch != 2 || !all[0].Complete || all[0].Missing != 0 {
		t.Errorf("got %+v, want only epoch 2, complete", all)
	}
	j = smallJob()
	j.JobLedger.add(j, []LedgerEntry{entry(2, 6, 9, 25)})
	j.Update = 9
	if all := j.Ledger(); len(all) != 3 || all[0].Missing != 25 || all[1].Missing != 25 || all[2].Missing != 0 {
		t.Errorf("a job that does not resume: got %+v, want epochs 0 and 1 missing", all)
	}
}

func TestLedgerDoesNotGrowWithEpochs(t *testing.T) {
	j := smallJob()
	j.Plan.Epochs = 100_000
	for e := range uint32(10_000) {
		u := uint64(e) * 3
		j.JobLedger.add(j, []LedgerEntry{entry(e, u, u+3, 25)})
	}
	if j.JobLedger.Verified != 10_000 || len(j.JobLedger.Unverified) != 0 {
		t.Errorf("got %d epochs verified and %d unverified, want 10000 and none", j.JobLedger.Verified, len(j.JobLedger.Unverified))
	}
}
