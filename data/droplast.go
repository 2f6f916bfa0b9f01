package data

// WithoutPartialBatch returns a sampler with the same batches, except for an incomplete last one. It keeps an epoch's
// only batch.
func (s *Sampler) WithoutPartialBatch() *Sampler {
	full := *s
	full.dropLast = true
	return &full
}

// DroppedDraws returns the draws of an epoch that are in no batch.
func (s *Sampler) DroppedDraws(epoch int) []int32 {
	return s.appendDraws(nil, epoch, s.epoch().Images(), s.n)
}
