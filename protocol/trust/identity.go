package trust

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"
)

// What a handshake is about, beside what its bytes say later.
const joinProtocol = "mp-join/1"

// handshakeWithin bounds a handshake on the side that connects; whoever accepts has a bound of its own.
const handshakeWithin = 10 * time.Second

// Identity is a process's certificate, the authority that it trusts, and the TLS configurations that follow. They use the
// newest certificate at every handshake; connections that are open stay. Safe for concurrent use.
type Identity struct {
	roots   *x509.CertPool
	now     func() time.Time
	Revoked Revoked // who is not let in, though the certificate is good
	// local gives the certificate to use, given the one in use (nil at first); nil: certificates come from a Signer, by Renew.
	local func(held *tls.Certificate) (*tls.Certificate, error)
	// remote asks for another certificate; used by Renew only.
	remote func(ctx context.Context, held *tls.Certificate) (*tls.Certificate, error)

	mu   sync.Mutex
	held *tls.Certificate
}

// current is the certificate to show now.
func (i *Identity) current() (*tls.Certificate, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.local == nil {
		return i.held, nil
	}
	c, err := i.local(i.held)
	if err == nil {
		i.held = c
	} else if i.held == nil {
		return nil, err
	}
	return i.held, nil // the old one, where there is no other: it may still do
}

// Party is who this identity speaks for.
func (i *Identity) Party() Party {
	c, err := i.current()
	if err != nil {
		return Party{}
	}
	p, err := partyOf(c.Leaf)
	if err != nil {
		return Party{}
	}
	return p
}

// Due is when Renew should be called; zero: never, it renews by itself.
func (i *Identity) Due() time.Time {
	if i.remote == nil {
		return time.Time{}
	}
	c, err := i.current()
	if err != nil {
		return time.Time{}
	}
	return dueAt(c.Leaf)
}

// Renew replaces the certificate by another one of the same party.
func (i *Identity) Renew(ctx context.Context) error {
	held, err := i.current()
	if err != nil || i.remote == nil {
		return err
	}
	c, err := i.remote(ctx, held)
	if err != nil {
		return fmt.Errorf("renew the certificate (valid until %s): %w", held.Leaf.NotAfter.UTC().Format(time.DateTime), err)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.held = c
	return nil
}

// retryAfter is the pause after a renewal that did not work.
const retryAfter = time.Minute

// Run renews the certificate whenever that is due, until ctx ends. trouble is told when it does not work; it goes on trying.
func (i *Identity) Run(ctx context.Context, trouble func(error)) {
	for wait := time.Duration(0); ; {
		due := i.Due()
		if due.IsZero() {
			return
		}
		wait = max(wait, due.Sub(i.now()))
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
		wait = 0
		if err := i.Renew(ctx); err != nil && ctx.Err() == nil {
			trouble(err)
			wait = retryAfter
		}
	}
}

// base is what every connection has in common.
func (i *Identity) base() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Time: i.now,
		SessionTicketsDisabled: true, // every connection shows a certificate that is good now
		GetCertificate:         func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return i.current() },
		GetClientCertificate:   func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return i.current() },
	}
}

// Server is the configuration for accepting connections of some roles.
func (i *Identity) Server(roles ...Role) *tls.Config {
	c := i.base()
	c.ClientAuth = tls.RequireAnyClientCert // which VerifyConnection looks at, by our own clock
	c.VerifyConnection = func(s tls.ConnectionState) error { return i.check(s, x509.ExtKeyUsageClientAuth, roles) }
	return c
}

// ServerWithSigner is Server for a listener at which processes may also join, without a certificate or with one to be renewed:
// Joining tells those connections.
func (i *Identity) ServerWithSigner(roles ...Role) *tls.Config {
	c := i.Server(roles...)
	join := i.base()
	join.NextProtos, join.ClientAuth = []string{joinProtocol}, tls.RequestClientCert
	join.VerifyConnection = func(s tls.ConnectionState) error {
		if len(s.PeerCertificates) == 0 {
			return nil
		}
		return i.check(s, x509.ExtKeyUsageClientAuth, Roles())
	}
	c.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		if slices.Contains(h.SupportedProtos, joinProtocol) {
			return join, nil
		}
		return nil, nil
	}
	return c
}

// Joining says whether a connection wants a certificate, and nothing else: it may have none.
func Joining(s tls.ConnectionState) bool { return s.NegotiatedProtocol == joinProtocol }

// Dialing is the configuration for connecting to a server of some roles. The server's name does not matter: who it is says
// its certificate, and that nobody but the authority gives out.
func (i *Identity) Dialing(roles ...Role) *tls.Config {
	c := i.base()
	c.InsecureSkipVerify = true // VerifyConnection does it
	c.VerifyConnection = func(s tls.ConnectionState) error { return i.check(s, x509.ExtKeyUsageServerAuth, roles) }
	return c
}

// check refuses a connection whose other side is nobody that the authority knows, or not of these roles.
func (i *Identity) check(s tls.ConnectionState, usage x509.ExtKeyUsage, roles []Role) error {
	p, err := verified(s.PeerCertificates, i.roots, usage, i.now())
	if err != nil {
		return err
	}
	if !slices.Contains(roles, p.Role) {
		return fmt.Errorf("the certificate has role %s, which is not allowed here", p.Role)
	}
	own, err := i.current()
	if err != nil {
		return err
	}
	if here, there := domainOf(own.Leaf), domainOf(s.PeerCertificates[0]); here != there {
		return fmt.Errorf("trust domain mismatch: the certificate has %q, this process has %q; use one trust domain for the whole cluster", there, here)
	}
	return i.Revoked.Check(p, i.now())
}

// ErrOtherCluster is in the chain of a handshake's error where the other side's certificate is of an authority that is not known here.
var ErrOtherCluster = errors.New("the certificate belongs to another cluster")

// verified is who a chain of certificates speaks for.
func verified(chain []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage, now time.Time) (Party, error) {
	if len(chain) == 0 {
		return Party{}, errors.New("no certificate was presented")
	}
	between := x509.NewCertPool()
	for _, c := range chain[1:] {
		between.AddCert(c)
	}
	if _, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: between, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{usage}}); err != nil {
		var invalid x509.CertificateInvalidError
		var unknown x509.UnknownAuthorityError
		switch {
		case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
			return Party{}, fmt.Errorf("the certificate has expired or is not yet valid: it is valid from %s to %s UTC, and this machine's time is %s; check for "+
				"clock skew",
				chain[0].NotBefore.UTC().Format(time.DateTime), chain[0].NotAfter.UTC().Format(time.DateTime), now.UTC().Format(time.DateTime))
		case errors.As(err, &unknown):
			return Party{}, fmt.Errorf("%w: %w", ErrOtherCluster, err)
		}
		return Party{}, fmt.Errorf("invalid certificate: %w", err)
	}
	return partyOf(chain[0])
}

// Clocks says that this machine's clock and that of the other side of a connection differ, by when that side's certificate was made; empty:
// they may be right.
func Clocks(s tls.ConnectionState, now time.Time) string {
	if len(s.PeerCertificates) == 0 {
		return ""
	}
	c := s.PeerCertificates[0]
	made, renewed := c.NotBefore.Add(early), dueAt(c)
	if !isOurs(c) || !now.Before(made.Add(-time.Minute)) && !now.After(renewed.Add(time.Hour)) {
		return ""
	}
	const minutes = "2006-01-02 15:04"
	return fmt.Sprintf("clock skew: this machine's time is %s, but the peer's was %s UTC less than %.0f hours ago; synchronize the clocks",
		now.UTC().Format(minutes), made.UTC().Format(minutes), max(1, renewed.Sub(made).Hours()))
}

// PeerOf is who is on the other side of a connection whose handshake is over and was made with an Identity's configuration.
func PeerOf(s tls.ConnectionState) (Party, error) {
	if len(s.PeerCertificates) == 0 {
		return Party{}, errors.New("no certificate was presented")
	}
	return partyOf(s.PeerCertificates[0])
}

// Dialer opens connections.
type Dialer func(ctx context.Context, address string) (net.Conn, error)

// DialTCP is the Dialer without anything.
func DialTCP(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

// Over makes a Dialer of connections to servers of some roles, over those of another. A connection is returned when its
// handshake is over.
func (i *Identity) Over(dial Dialer, roles ...Role) Dialer {
	config := i.Dialing(roles...)
	return func(ctx context.Context, address string) (net.Conn, error) {
		if c, err := i.current(); err == nil && i.now().After(c.Leaf.NotAfter) {
			return nil, fmt.Errorf("this process's certificate expired at %s and could not be renewed; restart with a new --token", c.Leaf.NotAfter.UTC().Format(time.DateTime))
		}
		return handshake(ctx, dial, address, config)
	}
}

// askWithin is how long somebody may take to say whether TLS is spoken.
const askWithin = 2 * time.Second

// SpeaksTLS says whether what listens at an address does. Nothing is shown to it.
func SpeaksTLS(ctx context.Context, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	conn, err := handshake(ctx, DialTCP, address, &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{joinProtocol}, InsecureSkipVerify: true})
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

// handshake connects and shakes hands.
func handshake(ctx context.Context, dial Dialer, address string, config *tls.Config) (*tls.Conn, error) {
	conn, err := dial(ctx, address)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeWithin)
	defer cancel()
	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		conn.Close()
		if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
			return nil, fmt.Errorf("TLS is required, but the peer does not use it: %w", err)
		}
		return nil, err
	}
	return secure, nil
}
