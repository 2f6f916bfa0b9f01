package train

// LedgerEntry counts the samples that the updates [From, To) of an epoch consumed, From being the epoch's first.
type LedgerEntry struct {
	Epoch    int
	From, To int
	Images   uint64
	Hash     uint64

	// Where the job has a watchdog:
	Top1    uint64 `json:",omitempty"` // images that were right in training, under its attack
	Watched uint64 `json:",omitempty"` // images held out, which the watchdog attacked after the epoch
	Clean   uint64 `json:",omitempty"` // of them, those that were right unattacked
	Robust  uint64 `json:",omitempty"` // and those that stayed right

	ValLoss float64 `json:",omitempty"` // mean validation loss after the epoch, where that selects the best checkpoint
}

// record enters one update into a ledger whose last entry may be of its epoch.
func record(ledger []LedgerEntry, epoch, update int, t Tally) []LedgerEntry {
	if n := len(ledger); n == 0 || ledger[n-1].Epoch != epoch {
		ledger = append(ledger, LedgerEntry{Epoch: epoch, From: update, To: update})
	}
	e := &ledger[len(ledger)-1]
	e.To++
	e.Images += t.Images
	e.Hash += t.Hash
	e.Top1 += t.Top1
	return ledger
}
