package sharding

// Epoch divides a split into the batches of one epoch. Coordinators replicate state that depends on its results, so
// changing them needs a new cluster level.
type Epoch struct {
	SplitImages int  // including the held-out ones
	HeldOut     int  // images that are excluded from training
	Batch       int  // images in a full batch; at least 1
	DropLast    bool // skip an incomplete last batch, unless it is the only one
}

// Images returns the number of images in the epoch's batches.
func (e Epoch) Images() int {
	n := max(e.SplitImages-e.HeldOut, 0)
	if e.DropLast && n > e.Batch {
		n -= n % e.Batch
	}
	return n
}

// Updates returns the number of batches. Replays of a batch are not counted.
func (e Epoch) Updates() int {
	n := e.Images()
	if n == 0 {
		return 0
	}
	return (n-1)/e.Batch + 1 // unlike divideUp, it cannot overflow
}
