package allreduce

import "context"

// Streamer is a Group that can sum integers as they are produced, without materializing the vector.
type Streamer interface {
	Group
	// SumStream sums n integers from s.Load and passes the sums to s.Store, roughly from the end of
	// the vector to its start. It must not run concurrently with this member's Sum or Exchange, and
	// one member's SumStream may match another's Sum.
	SumStream(ctx context.Context, n int, s Stream) error
}

// Stream holds the callbacks of SumStream. They run on one goroutine and may use q only during the
// call. offset is a multiple of Block, and so is len(q) except at the end of the vector.
type Stream struct {
	// Encoding must be the same on every member.
	Encoding Encoding

	// Load fills q with this member's integers, starting at offset. Each element is loaded once,
	// before it is stored. Load may block, but not on this member's Sum or Exchange. An error
	// breaks the group.
	Load func(q []int32, offset int) error
	// Store receives the sums starting at offset. Each element is stored once.
	Store func(q []int32, offset int)
}

// SumEncoded is g.Sum with an encoding.
func SumEncoded(ctx context.Context, g Streamer, data []int32, e Encoding) error {
	return g.SumStream(ctx, len(data), Stream{
		Encoding: e,
		Load: func(q []int32, offset int) error {
			copy(q, data[offset:])
			return nil
		},
		Store: func(q []int32, offset int) { copy(data[offset:], q) },
	})
}
