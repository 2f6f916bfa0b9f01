package rpc

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/grpc/metadata"

	"mp/protocol/client"
)

// A worker's certificate proves its role but not its worker ID. The leader's Welcome message, which admits a worker,
// therefore carries a credential: the ID and its HMAC under a key that only the coordinators share, in the replicated
// state. A credential needs no stored state, and stays valid across sessions and leaders.

// CoordinatorWorkerID is the ID in a coordinator's own credential. No worker has it.
const CoordinatorWorkerID = 0

// NewWorkerCredential returns the credential for a worker ID.
func NewWorkerCredential(key []byte, worker uint64) string {
	id := strconv.FormatUint(worker, 10)
	sum := hmac.New(sha256.New, key)
	sum.Write([]byte(id))
	return fmt.Sprintf("%s.%x", id, sum.Sum(nil))
}

// VerifyCredential returns the worker ID in a valid credential, which may be CoordinatorWorkerID.
func VerifyCredential(key []byte, credential string) (worker uint64, valid bool) {
	id, _, _ := strings.Cut(credential, ".")
	worker, err := strconv.ParseUint(id, 10, 64)
	if err != nil || len(key) == 0 || !hmac.Equal([]byte(NewWorkerCredential(key, worker)), []byte(credential)) {
		return 0, false
	}
	return worker, true
}

// CredentialFromContext returns the credential in an incoming call's metadata.
func CredentialFromContext(ctx context.Context) string {
	if v := metadata.ValueFromIncomingContext(ctx, client.CredentialKey); len(v) == 1 {
		return v[0]
	}
	return ""
}
