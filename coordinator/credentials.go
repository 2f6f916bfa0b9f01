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
	"mp/internal/rundir"
	"mp/protocol/client"
)

// A worker's certificate proves its role but not its worker ID. The leader's Welcome message, which admits a worker,
// therefore carries a credential: the ID and its HMAC under a key that only the coordinators share, in the replicated
// state. A credential needs no stored state, and stays valid across sessions and leaders.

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

// newWorkerCredential returns the credential for a worker ID.
func newWorkerCredential(key []byte, worker uint64) string {
	id := strconv.FormatUint(worker, 10)
	sum := hmac.New(sha256.New, key)
	sum.Write([]byte(id))
	return fmt.Sprintf("%s.%x", id, sum.Sum(nil))
}

// verifyCredential returns the worker ID in a valid credential, which may be coordinatorWorkerID.
func verifyCredential(key []byte, credential string) (worker uint64, valid bool) {
	id, _, _ := strings.Cut(credential, ".")
	worker, err := strconv.ParseUint(id, 10, 64)
	if err != nil || len(key) == 0 || !hmac.Equal([]byte(newWorkerCredential(key, worker)), []byte(credential)) {
		return 0, false
	}
	return worker, true
}

// peerKey returns the secret with which workers prove to each other that a coordinator admitted
// them. The cluster's shared token (Config.Token) cannot serve this purpose, because a worker that
// is admitted for running as the coordinator's OS user has none.
func peerKey(key []byte) string {
	sum := hmac.New(sha256.New, key)
	sum.Write([]byte("peers"))
	return hex.EncodeToString(sum.Sum(nil))
}

// coordinatorWorkerID is the ID in a coordinator's own credential. No worker has it.
const coordinatorWorkerID = 0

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
	c.fsm.read(func(s *membership.State) { credential = newWorkerCredential(s.CredentialKey, coordinatorWorkerID) })
	return client.WithCredential(ctx, credential)
}

// credentialFromContext returns the credential in an incoming call's metadata.
func credentialFromContext(ctx context.Context) string {
	if v := metadata.ValueFromIncomingContext(ctx, client.CredentialKey); len(v) == 1 {
		return v[0]
	}
	return ""
}

// authorizeUpload checks that the caller may upload a file. Any caller may upload a job's inputs
// (the files declared at submission), because only the declared content is accepted. All other
// files, except the results of attacks, must come from the job's workers.
func (c *Coordinator) authorizeUpload(ctx context.Context, job string, m files.Descriptor) error {
	if rundir.KindOf(m.Path) == rundir.AttackRecord {
		return c.authorizeAttackRecord(ctx, job, m)
	}
	credential := credentialFromContext(ctx)
	var denied error
	c.fsm.read(func(s *membership.State) {
		j := s.Job(job)
		if j == nil {
			denied = status.Errorf(codes.NotFound, "unknown job %q", job)
			return
		}
		for _, f := range j.Inputs {
			switch {
			case f.Path != m.Path:
				continue
			case f.SHA256 != m.SHA256 || int64(f.Size) != m.Size:
				denied = status.Errorf(codes.PermissionDenied, "%s was submitted with a different %s; submit a new job", job, m.Path)
			case j.State.Ended():
				denied = status.Errorf(codes.FailedPrecondition, "%s is %s and no longer needs %s", job, j.State, m.Path)
			}
			return
		}
		if credential == "" && j.Version != c.cfg.Version && s.HasLegacyWorkers(j) {
			return // workers of a version without credentials save the job before they are removed
		}
		switch worker, valid := verifyCredential(s.CredentialKey, credential); {
		case !valid:
			denied = status.Errorf(codes.PermissionDenied,
				"%s accepts %s only from its workers, and the caller has no valid worker credential", job, m.Path)
		case worker != coordinatorWorkerID && !s.CanUpload(j, worker):
			denied = status.Errorf(codes.PermissionDenied,
				"%s accepts %s only from its workers, and worker %d has not worked on it since its latest checkpoint", job, m.Path, worker)
		}
	})
	return denied
}
