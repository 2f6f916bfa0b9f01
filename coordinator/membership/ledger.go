package membership

import (
	"cmp"
	"fmt"
	"slices"
)

// JobLedger records which samples a job has trained on. Verified epochs collapse into a range, so
// its size does not grow with the number of epochs.
type JobLedger struct {
	First      uint32         `json:"first,omitempty"`  // the job's first epoch; nonzero if it resumed another run
	Verified   uint32         `json:"proven,omitempty"` // epochs [First, Verified) used every sample exactly once
	Unverified []EpochEntries `json:"open,omitempty"`   // later epochs that have entries, in order
}

// EpochEntries holds the ledger entries of an epoch that is not verified yet.
type EpochEntries struct {
	Epoch   uint32        `json:"epoch"`
	Entries []LedgerEntry `json:"parts"` // sorted by From, which is unique; a longer entry replaces a shorter one
}

// EpochLedger is the result of verifying one epoch.
type EpochLedger struct {
	Epoch          uint32
	Images         uint64
	ExpectedImages uint64 // for the updates done so far
	Missing        uint64 // a lower bound: a hash mismatch alone counts as one missing and one repeated
	Repeated       uint64
	Hash           uint64 // sum of the fingerprints of the reported images
	ExpectedHash   uint64 // 0 until the epoch has ended
	Complete       bool   // the epoch has ended
}

const (
	maxLedgerEpochs = 64 // unverified epochs; more than a few indicate a serious fault
	maxEpochEntries = 16
	maxImages       = 1 << 48
)

// validate returns an error if an entry is outside its epoch, or there are too many. Call it before add.
func (jl *JobLedger) validate(j *Job, entries []LedgerEntry) error {
	steps := j.updatesPerEpoch()
	for _, e := range entries {
		start := uint64(e.Epoch) * steps
		inEpoch := start <= e.From && e.From < e.To && e.To <= start+steps
		if e.Epoch >= j.Plan.Epochs || !inEpoch || e.Images > maxImages {
			return fmt.Errorf("the ledger of epoch %d reports updates %d to %d with %d images, but the epoch has updates %d to %d: %w",
				e.Epoch, e.From, e.To, e.Images, start, start+steps, ErrCommand)
		}
	}
	if len(entries) > maxLedgerEpochs || len(jl.Unverified)+len(entries) > 2*maxLedgerEpochs {
		return fmt.Errorf("ledger entries for %d epochs while %d are unverified: %w", len(entries), len(jl.Unverified), ErrCommand)
	}
	return nil
}

// add merges a worker's entries into the ledger, and collapses the epochs that are now verified.
func (jl *JobLedger) add(j *Job, entries []LedgerEntry) {
	isEmpty := len(jl.Unverified) == 0 && jl.Verified == 0
	// A job that resumes another run's checkpoint (Resumes) starts its ledger at the first reported
	// epoch.
	if isEmpty && len(entries) > 0 && j.Plan.Resumes {
		first := slices.MinFunc(entries, func(x, y LedgerEntry) int { return cmp.Compare(x.Epoch, y.Epoch) }).Epoch
		jl.First = first
		jl.Verified = first
	}

	for _, e := range entries {
		if e.Epoch < jl.Verified {
			continue
		}
		i, ok := slices.BinarySearchFunc(jl.Unverified, e.Epoch, func(p EpochEntries, epoch uint32) int { return cmp.Compare(p.Epoch, epoch) })
		if !ok {
			jl.Unverified = slices.Insert(jl.Unverified, i, EpochEntries{Epoch: e.Epoch})
		}
		jl.Unverified[i].add(e)
	}

	for len(jl.Unverified) > 0 && jl.Unverified[0].Epoch == jl.Verified {
		l := jl.Unverified[0].verify(j, 0)
		if !l.Complete || l.Missing != 0 || l.Repeated != 0 {
			return
		}
		jl.Verified++
		jl.Unverified = slices.Delete(jl.Unverified, 0, 1)
	}
}

// wouldAdd reports whether add would store new information from the entry.
func (jl *JobLedger) wouldAdd(e LedgerEntry) bool {
	if e.Epoch < jl.Verified {
		return false
	}
	for i := range jl.Unverified {
		if p := &jl.Unverified[i]; p.Epoch == e.Epoch {
			for _, x := range p.Entries {
				if x.From <= e.From && x.To >= e.To {
					return false
				}
			}
			return len(p.Entries) < maxEpochEntries
		}
	}
	return true
}

// add inserts e in order, replacing the entries that it covers. It ignores e if it is outdated or
// there is no room.
func (p *EpochEntries) add(e LedgerEntry) {
	i, ok := slices.BinarySearchFunc(p.Entries, e.From, func(x LedgerEntry, from uint64) int { return cmp.Compare(x.From, from) })
	switch {
	case ok && e.To < p.Entries[i].To:
		return // an outdated report
	case ok:
		p.Entries[i] = e
	case len(p.Entries) >= maxEpochEntries:
		return // its samples will be reported as missing
	default:
		p.Entries = slices.Insert(p.Entries, i, e)
	}
	// Drop the entries that the new one contains.
	p.Entries = slices.DeleteFunc(p.Entries, func(x LedgerEntry) bool { return x.From > e.From && x.To <= e.To })
}

// truncate discards the epoch that contains update, and all later ones. After a rollback the
// workers report that epoch again.
func (jl *JobLedger) truncate(j *Job, update uint64) {
	steps := j.updatesPerEpoch()
	if steps == 0 {
		return
	}
	epoch := uint32(update / steps)
	jl.Unverified = slices.DeleteFunc(jl.Unverified, func(p EpochEntries) bool { return p.Epoch >= epoch })
	jl.Verified = min(jl.Verified, epoch)
	jl.First = min(jl.First, jl.Verified)
}

// countImages returns the number of samples in updates [from, to) of the epoch that begins at
// update start.
func (j *Job) countImages(start, from, to uint64) uint64 {
	n := j.imagesPerEpoch()
	batch := uint64(j.Plan.Batch)
	return min((to-start)*batch, n) - min((from-start)*batch, n)
}

// verify compares the epoch's entries with the expected samples, up to update or the last reported
// update, whichever is later.
func (p *EpochEntries) verify(j *Job, update uint64) EpochLedger {
	steps := j.updatesPerEpoch()
	start := uint64(p.Epoch) * steps
	l := EpochLedger{Epoch: p.Epoch}
	end := max(start, min(update, start+steps))
	reached := start
	for _, x := range p.Entries {
		end = max(end, x.To)
		l.Images += x.Images
		l.Hash += x.Hash
		if x.From > reached {
			l.Missing += j.countImages(start, reached, x.From)
		}
		if x.From < reached {
			l.Repeated += j.countImages(start, x.From, min(reached, x.To))
		}
		reached = max(reached, x.To)
		want := j.countImages(start, x.From, x.To)
		l.Missing += want - min(want, x.Images)
		l.Repeated += x.Images - min(want, x.Images)
	}

	l.Missing += j.countImages(start, reached, end)
	l.ExpectedImages = j.countImages(start, start, end)
	l.Complete = end == start+steps
	if l.Complete {
		l.ExpectedHash = j.Hash
		if l.Missing == 0 && l.Repeated == 0 && l.Hash != l.ExpectedHash {
			l.Missing = 1
			l.Repeated = 1
		}
	}
	return l
}

// Ledger returns the verification result of every epoch that has started, in order.
func (j *Job) Ledger() []EpochLedger {
	var epochs []EpochLedger
	if j.JobLedger.Verified > j.JobLedger.First {
		n := j.imagesPerEpoch()
		hash := j.Hash
		for e := j.JobLedger.First; e < j.JobLedger.Verified; e++ {
			epochs = append(epochs, EpochLedger{Epoch: e, Images: n, ExpectedImages: n, Hash: hash, ExpectedHash: hash, Complete: true})
		}
	}
	// An epoch without entries that training has reached is reported with all its samples missing.
	end := j.JobLedger.Verified
	if steps := j.updatesPerEpoch(); steps > 0 {
		end = max(end, uint32((j.Update+steps-1)/steps))
	}
	unverified := j.JobLedger.Unverified
	for e := j.JobLedger.Verified; e < end || len(unverified) > 0; e++ {
		p := EpochEntries{Epoch: e}
		if len(unverified) > 0 && unverified[0].Epoch == e {
			p = unverified[0]
			unverified = unverified[1:]
		}
		epochs = append(epochs, p.verify(j, j.Update))
	}
	return epochs
}
