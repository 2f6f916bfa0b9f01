package coordinator

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// isLegacyPeer reports whether queryPeer failed only because the peer's version lacks the Compare RPC.
// Such a peer is reachable, and counts as having a raft history.
func isLegacyPeer(err error) bool { return status.Code(err) == codes.Unimplemented }
