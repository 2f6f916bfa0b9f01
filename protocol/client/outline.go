package client

import (
	"context"

	"google.golang.org/grpc/metadata"
)

const outlineKey = "mp-outline"

// WithOutline lets GetFile return the metrics.Outline of a log in its place.
func WithOutline(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, outlineKey, "1")
}

// AcceptsOutline reports whether an incoming call was made WithOutline.
func AcceptsOutline(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, outlineKey)) > 0
}
