package client

import (
	"context"
	"strings"

	"google.golang.org/grpc/metadata"

	"mp/protocol/mppb"
)

// VersionKey is the gRPC metadata key of the caller's version of mp, which follows versionPrefix. The releases that have
// mppb.Protocol there reject any other value, and quote it in their error.
const (
	VersionKey    = "mp-protocol"
	versionPrefix = "mp "
)

// UnnamedVersion stands for the version of a caller that does not send it.
const UnnamedVersion = "an earlier release"

// withVersion adds the client's version to a call. A worker's session has it in its Hello instead.
func (c *clientConn) withVersion(ctx context.Context, method string) context.Context {
	if c.version == "" || method == mppb.Control_Session_FullMethodName {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, VersionKey, versionPrefix+c.version)
}

// CallerVersion returns the version of mp that made an incoming call. It is empty for other programs.
func CallerVersion(ctx context.Context) string {
	values := metadata.ValueFromIncomingContext(ctx, VersionKey)
	if len(values) == 0 {
		return ""
	}
	if version, ok := strings.CutPrefix(values[0], versionPrefix); ok {
		return version
	}
	return UnnamedVersion
}
