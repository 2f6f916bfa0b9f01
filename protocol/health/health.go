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

	"mp/job"
	"mp/protocol/client"
	"mp/protocol/trust"
)

// MonitorHelp is the help of --monitor, wherever it is.
const MonitorHelp = "serve /healthz (liveness), /readyz (readiness) and /metrics (Prometheus) at this HOST:PORT; uses TLS if other machines can reach it; empty: disabled"

// Monitor answers whoever looks after this process. It tells nothing that is secret, and asks for no token.
type Monitor struct {
	ready atomic.Pointer[func() error]
	shown atomic.Pointer[shownState]
	who   atomic.Pointer[trust.Identity] // nil: not known yet
}

// Identify says who this process is for the cluster: beyond this machine the monitor shows its certificate. Nil: nobody speaks
// TLS, or it is not known.
func (m *Monitor) Identify(who *trust.Identity) { m.who.Store(who) }

// config is the TLS of a monitor. Before the process has a certificate, which takes as long as joining does, it is known by one of
// its own making: whoever asks how a process is does not compare.
func (m *Monitor) config() (*tls.Config, error) {
	nobody, err := trust.NewAuthority(trust.NewSecret(), time.Now)
	if err != nil {
		return nil, err
	}
	first, err := nobody.Page([]string{"localhost"})
	if err != nil {
		return nil, err
	}
	config := first.Public()
	config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		if who := m.who.Load(); who != nil {
			return who.Public(), nil
		}
		return nil, nil
	}
	return config, nil
}

// shownState is what a process shows of itself beside its readiness.
type shownState struct {
	healthy func(context.Context) error // nil, or why it should be started again; it returns before its context ends
	numbers http.Handler                // for Prometheus
}

// Show says what health is from now on, and where numbers come from. Before, who answers is healthy, and has no numbers.
func (m *Monitor) Show(healthy func(context.Context) error, numbers http.Handler) {
	m.shown.Store(&shownState{healthy, numbers})
}

// healthWithin bounds a look at a process's health: Kubernetes waits for a second unless it is told otherwise.
const healthWithin = 900 * time.Millisecond

// Watch says what readiness is from now on: nil, or why not. Before, the process is starting.
func (m *Monitor) Watch(ready func() error) { m.ready.Store(&ready) }

// Config say where a monitor listens.
type Config struct {
	Address string // empty: nowhere
	Plain   bool   // no TLS, even beyond this machine
}

// Serve serves a monitor while body runs. It listens before body begins, so that a start that takes long is not taken for a
// death.
func Serve(ctx context.Context, o Config, log *slog.Logger, body func(context.Context, *Monitor) error) error {
	m := &Monitor{}
	if o.Address == "" {
		return body(ctx, m)
	}
	if _, _, err := net.SplitHostPort(o.Address); err != nil {
		return fmt.Errorf("%w: invalid --monitor %q: expected HOST:PORT", job.ErrConfig, o.Address)
	}
	l, err := net.Listen("tcp", o.Address)
	if err != nil {
		return fmt.Errorf("listen on the --monitor address: %w", err)
	}
	if !o.Plain && client.IsRemote(o.Address) {
		config, err := m.config()
		if err != nil {
			return errors.Join(err, l.Close())
		}
		l = tls.NewListener(l, config)
	}
	server := &http.Server{Handler: m.routes(), ReadHeaderTimeout: 5 * time.Second, WriteTimeout: 20 * time.Second, IdleTimeout: time.Minute, MaxHeaderBytes: 1 << 14,
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug)}
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	err = body(ctx, m)
	server.Close()
	if e := <-served; !errors.Is(e, http.ErrServerClosed) {
		log.Warn("cannot serve health checks", "address", o.Address, "reason", e)
	}
	return err
}

func (m *Monitor) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), healthWithin)
		defer cancel()
		if s := m.shown.Load(); s != nil {
			if err := s.healthy(ctx); err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
		}
		io.WriteString(w, "ok\n")
	})
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		if s := m.shown.Load(); s != nil {
			s.numbers.ServeHTTP(w, r)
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
