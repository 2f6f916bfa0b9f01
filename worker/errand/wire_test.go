package errand

import (
	"io"
	"reflect"
	"slices"
	"testing"

	"mp/model"
	"mp/protocol/mppb"
)

// queue is a stream that receives what it sent.
type queue []*mppb.FilePart

func (q *queue) Send(p *mppb.FilePart) error { *q = append(*q, p); return nil }

func (q *queue) Recv() (p *mppb.FilePart, err error) {
	if len(*q) == 0 {
		return nil, io.EOF
	}
	p, *q = (*q)[0], (*q)[1:]
	return p, nil
}

func TestDamagedNetworksDoNotArrive(t *testing.T) {
	sent := setup{Networks: []weights{{Arch: "a", Arrays: map[string]model.Array{"w": {Shape: []int64{3}, Data: make([]byte, 3*mppb.PartBytes)}}}}}
	for name, harm := range map[string]func(queue) queue{
		"nothing":          func(q queue) queue { return q },
		"a flipped bit":    func(q queue) queue { q[len(q)-2].Data[5]++; return q },
		"a wrong checksum": func(q queue) queue { q[len(q)-2].Crc32C++; return q },
		"a missing chunk":  func(q queue) queue { return slices.Delete(q, len(q)-2, len(q)-1) },
	} {
		var q queue
		w := newWire(&q, func() {})
		if err := w.encoder.Encode(sent); err != nil {
			t.Fatal(err)
		}
		q = harm(q)
		var got setup
		if err := w.receive(&got); (err == nil) != (name == "nothing") || err == nil && !reflect.DeepEqual(got, sent) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
