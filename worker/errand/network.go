package errand

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"mp/model"
	"mp/model/network"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// graphArray is the array by which a graph travels: no weight has this name.
const graphArray = "mp.network"

// encode is the network as it travels: equal networks have equal bytes.
func encode(n network.Network) ([]byte, error) {
	out := &mppb.Network{Arch: n.Arch}
	if n.Graph != nil {
		out.Arrays = append(out.Arrays, &mppb.NetworkArray{Name: graphArray, Data: []byte(n.Graph.Text)})
	}
	for _, name := range slices.Sorted(maps.Keys(n.Arrays)) {
		a := n.Arrays[name]
		out.Arrays = append(out.Arrays, &mppb.NetworkArray{Name: name, Shape: a.Shape, Data: a.Data})
	}
	text, err := proto.MarshalOptions{Deterministic: true}.Marshal(out)
	if err != nil {
		return nil, fmt.Errorf("encode the weights of %s: %w", n.Arch, err)
	}
	return text, nil
}

// decode is encode's inverse.
func decode(text []byte) (network.Network, error) {
	in := &mppb.Network{}
	if err := proto.Unmarshal(text, in); err != nil {
		return network.Network{}, fmt.Errorf("decode weights of %d bytes: %w", len(text), err)
	}
	n := network.Network{Arch: in.Arch, Arrays: make(map[string]model.Array, len(in.Arrays))}
	for _, a := range in.Arrays {
		if a.Name == graphArray {
			g, err := model.ReadGraph(string(a.Data))
			if err != nil {
				return network.Network{}, err
			}
			n.Graph = g
			continue
		}
		n.Arrays[a.Name] = model.Array{Shape: a.Shape, Data: a.Data}
	}
	return n, nil
}

// parcel is an encoded network and its name.
type parcel struct {
	name *mppb.NetworkName
	text []byte
}

func newParcel(n network.Network) (parcel, error) {
	text, err := encode(n)
	if err != nil {
		return parcel{}, err
	}
	return parcel{&mppb.NetworkName{Sha256: hexSum(text), Size: uint64(len(text))}, text}, nil
}

func hexSum(text []byte) string {
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:])
}

// pieces are the messages that bring a parcel.
func (p parcel) pieces() []*mppb.FilePart {
	all := pieces(p.text)
	all[0].File = &mppb.FileState{Size: p.name.Size, Sha256: p.name.Sha256}
	return all
}

// pieces cuts bytes into messages that every peer takes, at least one.
func pieces(text []byte) []*mppb.FilePart {
	var out []*mppb.FilePart
	for at := 0; at == 0 || at < len(text); at += mppb.PartBytes {
		data := text[at:min(at+mppb.PartBytes, len(text))]
		out = append(out, &mppb.FilePart{Offset: uint64(at), Data: data, Crc32C: client.Checksum(data)})
	}
	return out
}

// gather appends the next piece to what has come of size bytes.
func gather(have []byte, p *mppb.FilePart, size uint64) ([]byte, error) {
	switch {
	case p == nil:
		return nil, fmt.Errorf("unexpected message after %d of %d bytes", len(have), size)
	case p.Offset != uint64(len(have)) || p.Offset+uint64(len(p.Data)) > size:
		return nil, fmt.Errorf("received %d bytes for offset %d after %d of %d bytes", len(p.Data), p.Offset, len(have), size)
	case client.Checksum(p.Data) != p.Crc32C:
		return nil, fmt.Errorf("checksum mismatch: %d bytes at offset %d have %08x, not %08x", len(p.Data), p.Offset, client.Checksum(p.Data), p.Crc32C)
	}
	return append(have, p.Data...), nil
}
