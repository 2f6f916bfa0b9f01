package coordinator

import (
	"context"
	"encoding/hex"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/internal/ctxtime"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// Revoke revokes the join tokens (expiring secrets that are exchanged for certificates) with a
// given name, or all of them, and returns the new revocation list. Coordinators and workers then
// reject the certificates issued for them. A peer that revokes nothing gets this node's list.
func (c *clusterService) Revoke(ctx context.Context, req *mppb.RevokeRequest) (*mppb.RevokeReply, error) {
	isQuery := rpc.IsPeerCall(ctx) && !req.All && req.Name == ""
	if isQuery && c.cfg.Trust != nil {
		return c.revocations(), nil
	}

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
	if err := rpc.ProposalError(result, err, c.notLeader); err != nil {
		return nil, err
	}
	_ = c.syncRevocations() // followRevocations reports and retries a failed write
	// Tokens record their creation in seconds. One that the caller creates next must be later than the revocation.
	ctxtime.Sleep(ctx, time.Until(time.Now().Truncate(time.Second).Add(time.Second)))

	reply := c.revocations()
	if !req.All {
		isKnown, similar := c.callers.find(req.Name)
		reply.IsUnknown = !isKnown
		reply.Similar = similar
	}
	return reply, nil
}

// revocations returns the list that this node enforces. Config.Trust must be set.
func (c *Coordinator) revocations() *mppb.RevokeReply {
	reply := &mppb.RevokeReply{}
	for _, r := range c.cfg.Trust.Revoked.Add(c.replicatedRevocations()) {
		reply.Revoked = append(reply.Revoked, &mppb.Revocation{Name: r.Name, Mark: r.NameHash[:], Time: r.At.UnixNano()})
	}
	return reply
}

func (c *Coordinator) replicatedRevocations() (list []trust.Revocation) {
	c.fsm.read(func(s *membership.State) { list = revocationsOf(s) })
	return list
}

func revocationsOf(s *membership.State) (list []trust.Revocation) {
	for _, r := range s.Revoked {
		entry := trust.Revocation{Name: r.Name, At: time.Unix(0, r.Time)}
		nameHash, _ := hex.DecodeString(r.Mark) // an invalid one matches no token
		copy(entry.NameHash[:], nameHash)
		list = append(list, entry)
	}
	return list
}

// LoadRevocations adds the revocations on this node's disk to cfg.Trust. Call it before New, and before opening any
// port: raft applies its log only once there is a quorum. It leaves errors to the running coordinator.
func LoadRevocations(cfg Config) {
	if cfg.Trust == nil {
		return
	}
	copied, _ := cfg.Trust.RevocationFile(cfg.RunsDir).Read()
	cfg.Trust.Revoked.Add(copied)
	if empty, err := files.IsMissingOrEmpty(cfg.DataDir); err != nil || empty || CheckDataDir(cfg.DataDir) != nil {
		return
	}
	if s, _, err := replayLog(cfg.DataDir, cfg.ID); err == nil {
		cfg.Trust.Revoked.Add(revocationsOf(s))
	}
}

// syncRevocations merges the replicated revocations and their copy among the runs into the list that this node
// enforces, and updates the copy.
func (c *Coordinator) syncRevocations() error {
	file := c.cfg.Trust.RevocationFile(c.cfg.RunsDir)
	c.cfg.Trust.Revoked.Add(c.replicatedRevocations())
	copied, err := file.Read()
	if all := c.cfg.Trust.Revoked.Add(copied); len(trust.MissingRevocations(copied, all)) > 0 {
		return errors.Join(err, file.Write(all))
	}
	return err
}

// restoreRevocations makes a leader replicate the revocations that the state lacks, as it does after a restore.
func (c *Coordinator) restoreRevocations(ctx context.Context) {
	loop := c.leading.Load()
	hasRoom := false
	c.fsm.read(func(s *membership.State) { hasRoom = s.CanRevoke() })
	if loop == nil || !hasRoom {
		return
	}
	replicated := c.replicatedRevocations()
	for _, r := range trust.MissingRevocations(replicated, c.cfg.Trust.Revoked.Add(replicated)) {
		revoke := &membership.Revoke{Name: r.Name, Mark: hex.EncodeToString(r.NameHash[:]), Time: r.At.UnixNano()}
		if _, err := loop.propose(ctx, membership.Command{Revoke: revoke}); err != nil {
			return
		}
	}
}

// collectRevocations adds the peers' revocations to a leader's list until ctx is done. After a restore, only one node's
// --runs may have kept them. restoreRevocations then replicates them.
func (c *Coordinator) collectRevocations(ctx context.Context) {
	for c.cfg.Trust != nil && ctx.Err() == nil {
		if c.IsLeader() {
			for _, p := range c.otherPeers() {
				c.cfg.Trust.Revoked.Add(c.queryRevocations(ctx, p))
			}
		}
		ctxtime.Sleep(ctx, time.Second)
	}
}

// queryRevocations returns a peer's list, or nothing if the peer is unreachable.
func (c *Coordinator) queryRevocations(ctx context.Context, p Peer) []trust.Revocation {
	conn, err := c.conns.Connect(p)
	if err != nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, c.cfg.FailAfter)
	defer cancel()
	reply, _ := mppb.NewClusterClient(conn).Revoke(ctx, &mppb.RevokeRequest{}) // the next round retries
	return client.RevocationsFromProto(reply)
}

// followRevocations keeps the list that this node's TLS identity checks (Config.Trust), the replicated state and the
// copy in sync until ctx is done.
func (c *Coordinator) followRevocations(ctx context.Context) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for failing := false; c.cfg.Trust != nil; {
		changed := c.fsm.nextChange()
		c.cfg.Trust.Revoked.Add(c.replicatedRevocations())
		select {
		case <-changed:
		case <-ticker.C:
			err := c.syncRevocations()
			if err != nil && !failing {
				c.log.Warn("the list of revoked tokens in --runs may be incomplete; mp ui and restores depend on it", "error", err)
			}
			failing = err != nil
			c.restoreRevocations(ctx)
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
