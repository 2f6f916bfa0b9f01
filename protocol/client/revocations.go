package client

import (
	"time"

	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// RevocationsFromProto converts a revocation list from its protobuf form. An entry invalidates the
// join tokens that were created up to its time: those of its name, or all. Mark is a keyed hash
// of the name, by which the tokens are recognized.
func RevocationsFromProto(r *mppb.RevokeReply) []trust.Revocation {
	all := make([]trust.Revocation, 0, len(r.GetRevoked()))
	for _, entry := range r.GetRevoked() {
		v := trust.Revocation{Name: entry.Name, At: time.Unix(0, entry.Time)}
		copy(v.NameHash[:], entry.Mark)
		all = append(all, v)
	}
	return all
}
