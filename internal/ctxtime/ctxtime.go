// Package ctxtime has waits that a context can interrupt.
package ctxtime

import (
	"context"
	"time"
)

// Sleep waits for d or until ctx is done, and returns the context's error.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}
