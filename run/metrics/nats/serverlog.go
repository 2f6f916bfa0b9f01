package nats

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
)

// serverLog adapts slog to nats-server's logger interface. It retains the first fatal error, which
// explains a failed start.
type serverLog struct {
	log *slog.Logger

	mu      sync.Mutex
	fatal   string
	lastErr error // the last error value that was logged
}

// fatalError returns the first fatal error, or "".
func (l *serverLog) fatalError() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.fatal
}

func (l *serverLog) retainError(arguments []any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, a := range arguments {
		if err, ok := a.(error); ok {
			l.lastErr = err
		}
	}
}

// explain adds the cause to an error of the JetStream API, which omits it.
func (l *serverLog) explain(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil || l.lastErr == nil {
		return err
	}
	return fmt.Errorf("%w: %w", err, l.lastErr)
}

// Noticef logs at debug level.
func (l *serverLog) Noticef(format string, v ...any) {
	l.log.Debug("nats: " + fmt.Sprintf(format, v...))
}

// Warnf logs a warning.
func (l *serverLog) Warnf(format string, v ...any) {
	if strings.HasPrefix(format, "Plaintext passwords") { // this warning is about configuration files, which are not used
		return
	}
	l.retainError(v)
	l.log.Warn("nats: " + fmt.Sprintf(format, v...))
}

// Errorf logs an error.
func (l *serverLog) Errorf(format string, v ...any) {
	l.retainError(v)
	l.log.Error("nats: " + fmt.Sprintf(format, v...))
}

// Fatalf records the first fatal error, which Server.start returns.
func (l *serverLog) Fatalf(format string, v ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fatal == "" {
		l.fatal = fmt.Sprintf(format, v...)
	}
}

// Debugf does nothing, because debug logging is disabled.
func (l *serverLog) Debugf(string, ...any) {}

// Tracef does nothing, because tracing is disabled.
func (l *serverLog) Tracef(string, ...any) {}
