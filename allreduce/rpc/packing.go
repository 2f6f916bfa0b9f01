package rpc

import (
	"slices"

	"google.golang.org/grpc/mem"

	"mp/allreduce"
)

// Packing concerns one link. A packed frame keeps the length and the checksum of its unpacked chunk, so that the rest of
// the ring need not know of it, and the checksum also covers the packing.

// sendChunk sends a chunk of a sum in encoding e, packed if the stream allows it and that is shorter.
func (o *operation) sendChunk(h header, p sendBuffer, e allreduce.Encoding) error {
	ds := o.stream
	if !ds.sendsPacked || p.body == nil {
		return o.send(h, p)
	}

	packed := ds.pool.Get(allreduce.PackBufferSize(len(p.data)))
	n := ds.group.Kernels.Pack(*packed, p.data, e)
	if n >= len(p.data) {
		ds.pool.Put(packed)
		return o.send(h, p)
	}

	p.body.Free()
	*packed = (*packed)[:n]
	p.body = mem.NewBuffer(packed, ds.pool)
	h.packed = true
	return o.send(h, p)
}

// unpack returns the chunk of a packed frame, which is valid until the next call.
func (ds *dataStream) unpack(f *inFrame, e allreduce.Encoding) ([]byte, error) {
	size := f.data.Len() - headerSize
	ds.packedScratch = slices.Grow(ds.packedScratch[:0], size+allreduce.PackSlack)
	f.forEachBuffer(func(b []byte) { ds.packedScratch = append(ds.packedScratch, b...) })

	words := (int(f.length) + 3) / 4
	ds.unpackedScratch = slices.Grow(ds.unpackedScratch[:0], words)[:words]
	chunk := asBytes(ds.unpackedScratch)[:f.length]
	if !ds.group.Kernels.Unpack(chunk, ds.packedScratch, e) {
		return nil, ds.checksumError()
	}
	return chunk, nil
}
