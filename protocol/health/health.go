// Package health serves the liveness, readiness and metrics endpoints of a process.
package health

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"mp/protocol/client"
	"mp/protocol/trust"
	"mp/run/job"
)

// MonitorHelp is the help text of every --monitor flag.
const MonitorHelp = "serve /healthz (liveness), /readyz (readiness) and /metrics (Prometheus) at this HOST:PORT; " +
	"uses TLS if other machines can reach it; empty: disabled"

// Monitor serves /healthz, /readyz and /metrics. It exposes no secrets and requires no token.
type Monitor struct {
	ready    atomic.Pointer[func() error]
	handlers atomic.Pointer[handlers]
	identity atomic.Pointer[trust.Identity] // nil until the process has joined
}

// SetIdentity sets the certificate that the monitor presents on non-loopback addresses. identity may
// be nil.
func (m *Monitor) SetIdentity(identity *trust.Identity) { m.identity.Store(identity) }

// tlsConfig returns the monitor's TLS configuration. Until the process has joined and has a
// certificate, it presents a throwaway one. Health probes do not verify certificates.
func (m *Monitor) tlsConfig() (*tls.Config, error) {
	throwawayCA, err := trust.NewAuthority(trust.NewSecret(), time.Now)
	if err != nil {
		return nil, err
	}
	initial, err := throwawayCA.WebIdentity([]string{"localhost"})
	if err != nil {
		return nil, err
	}
	config := initial.PublicServerConfig()
	config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		if identity := m.identity.Load(); identity != nil {
			return identity.PublicServerConfig(), nil
		}
		return nil, nil
	}
	return config, nil
}

// handlers back /healthz and /metrics.
type handlers struct {
	healthy func(context.Context) error // returns an error if the process needs a restart; must respect ctx
	metrics http.Handler                // Prometheus exporter
}

// SetHandlers sets the liveness check and the metrics handler. Until it is called, /healthz succeeds and
// /metrics returns 503.
func (m *Monitor) SetHandlers(healthy func(context.Context) error, metrics http.Handler) {
	m.handlers.Store(&handlers{healthy, metrics})
}

// livenessTimeout is just below the default probe timeout of Kubernetes, one second.
const livenessTimeout = 900 * time.Millisecond

// SetReadinessCheck sets the readiness check. Until it is called, /readyz reports that the process is starting.
func (m *Monitor) SetReadinessCheck(ready func() error) { m.ready.Store(&ready) }

// Reset removes the checks and the handler of a service that has stopped, while the process continues.
func (m *Monitor) Reset() {
	m.handlers.Store(nil)
	m.ready.Store(nil)
}

// Config configures the monitor's listener.
type Config struct {
	Address    string // empty disables the monitor
	DisableTLS bool   // disables TLS even on non-loopback addresses
}

// Serve runs a monitor for the duration of body. It starts listening first, so that a slow startup
// does not fail liveness probes.
func Serve(ctx context.Context, cfg Config, log *slog.Logger, body func(context.Context, *Monitor) error) error {
	m := &Monitor{}
	if cfg.Address == "" {
		return body(ctx, m)
	}
	if _, _, err := net.SplitHostPort(cfg.Address); err != nil {
		return fmt.Errorf("%w: invalid --monitor %q: expected HOST:PORT", job.ErrConfig, cfg.Address)
	}
	l, err := net.Listen("tcp", cfg.Address)
	if err != nil {
		return fmt.Errorf("listen on the --monitor address: %w", err)
	}
	if !cfg.DisableTLS && client.IsRemote(cfg.Address) {
		config, err := m.tlsConfig()
		if err != nil {
			return errors.Join(err, l.Close())
		}
		l = tls.NewListener(l, config)
	}
	server := &http.Server{
		Handler:           m.routes(),
		ReadHeaderTimeout: 5 * time.Second,
		WriteTimeout:      20 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    1 << 14,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	err = body(ctx, m)
	server.Close()
	if e := <-served; !errors.Is(e, http.ErrServerClosed) {
		log.Warn("cannot serve health checks", "address", cfg.Address, "reason", e)
	}
	return err
}

func (m *Monitor) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), livenessTimeout)
		defer cancel()
		if s := m.handlers.Load(); s != nil {
			if err := s.healthy(ctx); err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
		}
		io.WriteString(w, "ok\n")
	})
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		if s := m.handlers.Load(); s != nil {
			s.metrics.ServeHTTP(w, r)
			return
		}
		http.Error(w, "the process is starting", http.StatusServiceUnavailable)
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		err := errors.New("the process is starting")
		if ready := m.ready.Load(); ready != nil {
			err = (*ready)()
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		io.WriteString(w, "ok\n")
	})
	return mux
}
