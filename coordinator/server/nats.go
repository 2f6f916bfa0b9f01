package server

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"strings"

	"mp/protocol/trust"
	"mp/run/metrics"
	"mp/run/metrics/nats"
)

// NATS is the message server that carries events from workers to coordinators. It is either
// embedded in a coordinator's process, or external and possibly shared by several clusters.

// clusterTLSScheme is the URL scheme of an embedded NATS server that authenticates clients by the
// cluster's certificates. External servers use tls://.
const clusterTLSScheme = "mp+tls://"

// NATSPublishers returns the roles that may publish to the embedded NATS server. The others can
// only subscribe.
func NATSPublishers() []trust.Role { return []trust.Role{trust.Coordinator, trust.Worker} }

// NATSAccess holds the settings for connecting to NATS.
type NATSAccess struct {
	File  string          // credentials file; if empty, the URL carries any credentials
	Trust *trust.Identity // this process's TLS identity, for an embedded server; nil means plain TCP
	Dial  nats.Dialer     // connects to an embedded server; nil dials its URL
}

// Dialer returns the dialer for a URL, or nil for an external server.
func (a NATSAccess) Dialer(url string) nats.Dialer {
	if nats.IsShared(url) {
		return nil
	}
	return a.Dial
}

// Sink returns a sink that publishes one source's events of a job to url, the URL that coordinators
// send to workers. worker names the source: a worker, or the coordinator.
func (a NATSAccess) Sink(url, job, worker string, log *slog.Logger) (metrics.Sink, error) {
	c := nats.DefaultSinkConfig(url, job, worker)
	c.Credentials.File = a.File
	c.Logger = log
	c.Dial = a.Dialer(url)
	var err error
	if c.URL, c.TLS, err = a.ResolveURL(url); err != nil {
		return nil, err
	}
	return nats.NewSink(c)
}

// ResolveURL converts url to a standard NATS URL. For an embedded server with TLS, it also returns the
// TLS configuration.
func (a NATSAccess) ResolveURL(url string) (string, *tls.Config, error) {
	rest, ours := strings.CutPrefix(url, clusterTLSScheme)
	switch {
	case !ours:
		return url, nil, nil
	case a.Trust == nil:
		return "", nil, errors.New("the coordinators' NATS server requires a certificate, but this process does not use TLS")
	}
	return "tls://" + rest, a.Trust.ClientConfig(trust.Coordinator), nil
}
