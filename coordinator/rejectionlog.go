package coordinator

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"time"
)

// rejectionLog logs rejected connections. Clients retry every second, so each host and reason is
// logged as a warning once an hour, and otherwise at level Debug. It is safe for concurrent use.
type rejectionLog struct {
	log *slog.Logger

	mu         sync.Mutex
	lastWarned map[string]time.Time
}

// Limits on how long and how many rejections are remembered.
const (
	rejectionLogInterval = time.Hour
	maxRejections        = 1000
)

func newRejectionLog(log *slog.Logger) *rejectionLog {
	return &rejectionLog{log: log, lastWarned: map[string]time.Time{}}
}

// report logs a rejection. text must be constant for each reason.
func (r *rejectionLog) report(conn net.Conn, text string, attrs ...any) {
	remote := conn.RemoteAddr().String()
	host, _, err := net.SplitHostPort(remote)
	if err != nil {
		host = remote
	}
	level := slog.LevelWarn
	now := time.Now()
	r.mu.Lock()
	if at, ok := r.lastWarned[host+" "+text]; ok && now.Sub(at) < rejectionLogInterval {
		level = slog.LevelDebug
	} else {
		if len(r.lastWarned) >= maxRejections {
			clear(r.lastWarned)
		}
		r.lastWarned[host+" "+text] = now
	}
	r.mu.Unlock()
	r.log.Log(context.Background(), level, text, append([]any{"remote", remote}, attrs...)...)
}
