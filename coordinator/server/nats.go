package server

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"strings"

	"mp/metrics"
	"mp/metrics/nats"
	"mp/protocol/trust"
)

// ownNATS begins the URL of a coordinator's NATS server that knows its clients by the cluster's certificates, instead of tls://,
// with which a server of others begins.
const ownNATS = "mp+tls://"

// NATSPublishers are the roles that may publish metrics at a coordinator's own NATS server. The others only read them.
func NATSPublishers() []trust.Role { return []trust.Role{trust.Coordinator, trust.Worker} }

// NATSAccess is how NATS is reached.
type NATSAccess struct {
	File  string          // credentials; empty: the URL has what the server asks for
	Trust *trust.Identity // for a coordinator's own server; nil: plain TCP
	Dial  nats.Dialer     // reaches a coordinator's own server; nil: at its URL
}

// Dialer is the dialer for a URL; nil for an external server.
func (a NATSAccess) Dialer(url string) nats.Dialer {
	if nats.IsShared(url) {
		return nil
	}
	return a.Dial
}

// Sink makes the sink of somebody's events of a job, at the URL that coordinators tell their workers.
func (a NATSAccess) Sink(url, job, worker string, log *slog.Logger) (metrics.Sink, error) {
	c := nats.DefaultSinkConfig(url, job, worker)
	c.Credentials.File, c.Logger, c.Dial = a.File, log, a.Dialer(url)
	var err error
	if c.URL, c.TLS, err = a.Server(url); err != nil {
		return nil, err
	}
	return nats.NewSink(c)
}

// Server is a URL as NATS knows it, with the configuration for certificates of the cluster's own.
func (a NATSAccess) Server(url string) (string, *tls.Config, error) {
	rest, ours := strings.CutPrefix(url, ownNATS)
	switch {
	case !ours:
		return url, nil, nil
	case a.Trust == nil:
		return "", nil, errors.New("the coordinators' NATS server requires a certificate, but this process does not use TLS")
	}
	return "tls://" + rest, a.Trust.Dialing(trust.Coordinator), nil
}
