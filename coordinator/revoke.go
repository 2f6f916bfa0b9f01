package coordinator

import (
	"context"
	"encoding/hex"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/internal/protocol/client"
	"mp/internal/protocol/mppb"
	"mp/internal/protocol/trust"
)

// Revoke revokes the join tokens (expiring secrets that are exchanged for certificates) with a
// given name, or all of them, and returns the new revocation list. Coordinators and workers then
// reject the certificates issued for them.
func (c *clusterService) Revoke(ctx context.Context, req *mppb.RevokeRequest) (*mppb.RevokeReply, error) {
	loop := c.leading.Load() // the leader's event loop; nil on other nodes
	switch {
	case loop == nil:
		return nil, c.notLeader()
	case c.cfg.Trust == nil: // Trust is this node's TLS identity
		return nil, status.Error(codes.FailedPrecondition,
			"this cluster does not use certificates, so tokens cannot be revoked; restart all processes with a new --token")
	case req.All == (req.Name != ""):
		return nil, status.Error(codes.InvalidArgument, "specify a name, or all")
	}
	revoke := &membership.Revoke{Name: req.Name, By: client.DescribeCaller(ctx)}
	if c.cfg.Signer != nil && req.Name != "" {
		nameHash := c.cfg.Signer.HashName(req.Name)
		revoke.Mark = hex.EncodeToString(nameHash[:]) // tokens and certificates are matched by this hash of the name
	}
	result, err := loop.propose(ctx, membership.Command{Revoke: revoke})
	if err := c.grpcError(result, err); err != nil {
		return nil, err
	}
	return c.revocations(), nil
}

// revocations returns the revocation list in the replicated state (c.fsm).
func (c *Coordinator) revocations() *mppb.RevokeReply {
	reply := &mppb.RevokeReply{}
	c.fsm.read(func(s *membership.State) {
		for _, r := range s.Revoked {
			nameHash, err := hex.DecodeString(r.Mark)
			if err != nil { // an invalid name hash matches no certificate
				continue
			}
			reply.Revoked = append(reply.Revoked, &mppb.Revocation{Name: r.Name, Mark: nameHash, Time: r.Time})
		}
	})
	return reply
}

// followRevocations keeps the revocation list that this node's TLS identity checks (Config.Trust)
// in sync with the replicated state until ctx is done.
func (c *Coordinator) followRevocations(ctx context.Context) {
	var last []membership.Revocation
	for c.cfg.Trust != nil {
		changed := c.fsm.nextChange()
		var current []membership.Revocation
		c.fsm.read(func(s *membership.State) { current = slices.Clone(s.Revoked) })
		if !slices.Equal(current, last) {
			last = current
			c.cfg.Trust.Revoked.Set(client.RevocationsFromProto(c.revocations()))
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// checkRevoked returns a refusal, the message that ends a worker's session, if the join token of
// the caller p was revoked, and nil otherwise.
func (c *Coordinator) checkRevoked(p trust.Principal) *membership.Refusal {
	if c.cfg.Trust == nil {
		return nil
	}
	if err := c.cfg.Trust.Revoked.Check(p, time.Now()); err != nil {
		return &membership.Refusal{Kind: membership.RefuseConfiguration, Text: err.Error(), Advice: "restart it with a new token from `mp token`"}
	}
	return nil
}
