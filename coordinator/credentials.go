package coordinator

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"

	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/protocol/client"
)

// ensureCredentialKey stores a random HMAC key in the replicated state if the cluster has none,
// because it is new, restored or upgraded.
func (loop *leaderLoop) ensureCredentialKey(ctx context.Context) error {
	known := false
	loop.c.fsm.read(func(s *membership.State) { known = len(s.CredentialKey) > 0 })
	if known {
		return nil
	}
	key := make([]byte, sha256.Size)
	rand.Read(key) // never fails
	result, err := loop.propose(ctx, membership.Command{SetCredentialKey: &membership.SetCredentialKey{Key: key}})
	if err == nil {
		err = result.Err
	}
	return err
}

// peerKey returns the secret with which workers prove to each other that a coordinator admitted
// them. The cluster's shared token (Config.Token) cannot serve this purpose, because a worker that
// is admitted for running as the coordinator's OS user has none.
func peerKey(key []byte) string {
	sum := hmac.New(sha256.New, key)
	sum.Write([]byte("peers"))
	return hex.EncodeToString(sum.Sum(nil))
}

// clusterName derives the cluster's permanent public name from the HMAC key. It returns "" if there
// is no key yet.
func clusterName(key []byte) string {
	if len(key) == 0 {
		return ""
	}
	sum := hmac.New(sha256.New, key)
	sum.Write([]byte("cluster"))
	return hex.EncodeToString(sum.Sum(nil)[:6])
}

// ClusterName returns the cluster's permanent unique name, or "" if this node does not know it yet.
func (c *Coordinator) ClusterName() (name string) {
	c.fsm.read(func(s *membership.State) { name = clusterName(s.CredentialKey) })
	return name
}

// NATSURL returns the URL for publishing metrics, which includes the cluster's name on a shared
// server. It is empty if publishing is disabled or the name is not known yet.
func (c *Coordinator) NATSURL() string { return c.natsURL(c.ClusterName()) }

// natsURL is NATSURL for a given cluster name.
func (c *Coordinator) natsURL(cluster string) string {
	switch {
	case c.cfg.NATSURLFor == nil:
		return c.cfg.NATSURL
	case cluster == "":
		return ""
	}
	return c.cfg.NATSURLFor(cluster)
}

// WithCredential adds the coordinator's credential to ctx, which allows uploads to any job.
func (c *Coordinator) WithCredential(ctx context.Context) context.Context {
	credential := ""
	c.fsm.read(func(s *membership.State) {
		credential = rpc.NewWorkerCredential(s.CredentialKey, rpc.CoordinatorWorkerID)
	})
	return client.WithCredential(ctx, credential)
}
