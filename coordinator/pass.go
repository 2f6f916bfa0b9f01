package coordinator

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/protocol/client"
)

// A worker's certificate says that it is a worker, not which. So its Welcome brings a pass: the identity, and an HMAC of it under a
// key that all coordinators share and nobody else knows. Nothing is stored for a pass, and it outlives the session and the leader.

// drawPassKey has a key recorded where the cluster has none yet: it is new, restored, or of an earlier version.
func (r *leaderLoop) drawPassKey(ctx context.Context) error {
	known := false
	r.c.fsm.read(func(s *membership.State) { known = len(s.PassKey) > 0 })
	if known {
		return nil
	}
	key := make([]byte, sha256.Size)
	rand.Read(key) // which never fails
	result, err := r.propose(ctx, membership.Command{PassKey: &membership.PassKey{Key: key}})
	if err == nil {
		err = result.Err
	}
	return err
}

// newPass is the pass of a worker.
func newPass(key []byte, worker uint64) string {
	id := strconv.FormatUint(worker, 10)
	sum := hmac.New(sha256.New, key)
	sum.Write([]byte(id))
	return fmt.Sprintf("%s.%x", id, sum.Sum(nil))
}

// holderOf is the worker that a pass was given to, or aCoordinator.
func holderOf(key []byte, pass string) (worker uint64, valid bool) {
	id, _, _ := strings.Cut(pass, ".")
	worker, err := strconv.ParseUint(id, 10, 64)
	if err != nil || len(key) == 0 || !hmac.Equal([]byte(newPass(key, worker)), []byte(pass)) {
		return 0, false
	}
	return worker, true
}

// peerKey is what workers show each other: it says that a coordinator has let them in. With tokens alone, a worker that needs none because
// of its user could not tell who else belongs to the cluster.
func peerKey(key []byte) string {
	sum := hmac.New(sha256.New, key)
	sum.Write([]byte("peers"))
	return hex.EncodeToString(sum.Sum(nil))
}

// aCoordinator has a pass in the place of a worker, none of which has this identity.
const aCoordinator = 0

// clusterName tells this cluster from others, for ever. It is no secret. Empty: it is not known yet.
func clusterName(key []byte) string {
	if len(key) == 0 {
		return ""
	}
	sum := hmac.New(sha256.New, key)
	sum.Write([]byte("cluster"))
	return hex.EncodeToString(sum.Sum(nil)[:6])
}

// ClusterName tells this cluster from others, for ever. Empty: this node does not know it yet.
func (c *Coordinator) ClusterName() (name string) {
	c.fsm.read(func(s *membership.State) { name = clusterName(s.PassKey) })
	return name
}

// NATSURL is where metrics go, with the cluster's name where others use the same server; empty: nowhere, or not known yet.
func (c *Coordinator) NATSURL() string { return c.natsURL(c.ClusterName()) }

func (c *Coordinator) natsURL(cluster string) string {
	switch {
	case c.cfg.NATSOf == nil:
		return c.cfg.NATSURL
	case cluster == "":
		return ""
	}
	return c.cfg.NATSOf(cluster)
}

// WithPass lets calls bring files of any job: coordinators record what happens in it.
func (c *Coordinator) WithPass(ctx context.Context) context.Context {
	pass := ""
	c.fsm.read(func(s *membership.State) { pass = newPass(s.PassKey, aCoordinator) })
	return client.WithPass(ctx, pass)
}

// passOf is the pass in a call's metadata.
func passOf(ctx context.Context) string {
	if v := metadata.ValueFromIncomingContext(ctx, client.PassKey); len(v) == 1 {
		return v[0]
	}
	return ""
}

// mayPut refuses a file from whoever has no business with it. The inputs of a job may come from anybody, because only the bytes that
// were announced are taken; everything else comes from workers that computed the job.
func (c *Coordinator) mayPut(ctx context.Context, job string, m files.Mark) error {
	pass := passOf(ctx)
	var refusal error
	c.fsm.read(func(s *membership.State) {
		j := s.Job(job)
		if j == nil {
			refusal = status.Errorf(codes.NotFound, "unknown job %q", job)
			return
		}
		for _, f := range j.Inputs {
			switch {
			case f.Path != m.Path:
				continue
			case f.SHA256 != m.SHA256 || int64(f.Size) != m.Size:
				refusal = status.Errorf(codes.PermissionDenied, "%s was submitted with a different %s; submit a new job", job, m.Path)
			case j.State.Ended():
				refusal = status.Errorf(codes.FailedPrecondition, "%s is %s and no longer needs %s", job, j.State, m.Path)
			}
			return
		}
		switch worker, valid := holderOf(s.PassKey, pass); {
		case pass == "" && j.Version != c.cfg.Version && s.HasEarlyWorkers(j): // they save it before they are let go
		case !valid:
			refusal = status.Errorf(codes.PermissionDenied, "%s accepts %s only from its workers, and the caller has no valid worker credential", job, m.Path)
		case worker != aCoordinator && !s.MayBring(j, worker):
			refusal = status.Errorf(codes.PermissionDenied, "%s accepts %s only from its workers, and worker %d has not worked on it since its latest checkpoint", job, m.Path, worker)
		}
	})
	return refusal
}
