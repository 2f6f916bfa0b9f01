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

// joinProtocol is the ALPN protocol of join connections, on which a coordinator's Signer issues a
// certificate for a join token or renews one.
const joinProtocol = "mp-join/1"

// handshakeTimeout bounds a client's TLS handshake. Servers set their own deadline.
const handshakeTimeout = 10 * time.Second

// Identity holds a process's certificate and trusted CAs, and builds TLS configurations from them.
// Each handshake uses the latest certificate; renewal does not affect open connections. It is safe
// for concurrent use.
type Identity struct {
	roots   *x509.CertPool
	now     func() time.Time
	Revoked RevocationList // peers to reject despite a valid certificate
	// refresh returns the certificate to use, given the current one (initially nil). It is nil if
	// certificates come from a Signer.
	refresh func(cert *tls.Certificate) (*tls.Certificate, error)
	// requestRenewal obtains a new certificate from a Signer. Only Renew calls it.
	requestRenewal func(ctx context.Context, cert *tls.Certificate) (*tls.Certificate, error)

	mu   sync.Mutex
	cert *tls.Certificate
}

// currentCert returns the certificate to present, refreshing it first if possible.
func (i *Identity) currentCert() (*tls.Certificate, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.refresh == nil {
		return i.cert, nil
	}
	c, err := i.refresh(i.cert)
	if err == nil {
		i.cert = c
	} else if i.cert == nil {
		return nil, err
	}
	return i.cert, nil // if the refresh failed, the old certificate may still be valid
}

// Principal returns the subject of the identity's certificate, or the zero value on error.
func (i *Identity) Principal() Principal {
	c, err := i.currentCert()
	if err != nil {
		return Principal{}
	}
	p, err := principalFromCert(c.Leaf)
	if err != nil {
		return Principal{}
	}
	return p
}

// RenewalTime returns when Renew should be called. It returns the zero time if the identity
// refreshes its own certificate.
func (i *Identity) RenewalTime() time.Time {
	if i.requestRenewal == nil {
		return time.Time{}
	}
	c, err := i.currentCert()
	if err != nil {
		return time.Time{}
	}
	return renewalTime(c.Leaf)
}

// Renew requests a new certificate for the same principal from a Signer. It does nothing if the
// identity refreshes its own certificate.
func (i *Identity) Renew(ctx context.Context) error {
	cert, err := i.currentCert()
	if err != nil || i.requestRenewal == nil {
		return err
	}
	c, err := i.requestRenewal(ctx, cert)
	if err != nil {
		return fmt.Errorf("renew the certificate (valid until %s): %w", cert.Leaf.NotAfter.UTC().Format(time.DateTime), err)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.cert = c
	return nil
}

// renewRetryInterval is the delay after a failed renewal.
const renewRetryInterval = time.Minute

// Run renews the certificate whenever it is due, until ctx is done. It returns at once if the identity
// refreshes its own certificate. Failures are reported to onError and retried.
func (i *Identity) Run(ctx context.Context, onError func(error)) {
	for wait := time.Duration(0); ; {
		due := i.RenewalTime()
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
			onError(err)
			wait = renewRetryInterval
		}
	}
}

// baseConfig returns the TLS settings common to clients and servers.
func (i *Identity) baseConfig() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Time: i.now,
		SessionTicketsDisabled: true, // every connection must present a currently valid certificate
		GetCertificate:         func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return i.currentCert() },
		GetClientCertificate:   func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return i.currentCert() },
	}
}

// ServerConfig returns a server configuration that accepts clients of the given roles.
func (i *Identity) ServerConfig(roles ...Role) *tls.Config {
	c := i.baseConfig()
	c.ClientAuth = tls.RequireAnyClientCert // VerifyConnection verifies it with i.now
	c.VerifyConnection = func(s tls.ConnectionState) error { return i.verifyPeer(s, x509.ExtKeyUsageClientAuth, roles) }
	return c
}

// ServerConfigWithJoin is like ServerConfig, but also accepts join connections, which have no certificate or
// one to renew. The caller must check each connection with IsJoin.
func (i *Identity) ServerConfigWithJoin(roles ...Role) *tls.Config {
	c := i.ServerConfig(roles...)
	join := i.baseConfig()
	join.NextProtos, join.ClientAuth = []string{joinProtocol}, tls.RequestClientCert
	join.VerifyConnection = func(s tls.ConnectionState) error {
		if len(s.PeerCertificates) == 0 {
			return nil
		}
		return i.verifyPeer(s, x509.ExtKeyUsageClientAuth, Roles())
	}
	c.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		if slices.Contains(h.SupportedProtos, joinProtocol) {
			return join, nil
		}
		return nil, nil
	}
	return c
}

// IsJoin reports whether a connection negotiated the join protocol. Such a connection may be
// unauthenticated and must only be passed to a Signer.
func IsJoin(s tls.ConnectionState) bool { return s.NegotiatedProtocol == joinProtocol }

// ClientConfig returns a client configuration that accepts servers of the given roles. Host names are
// not checked: the certificate from the cluster's CA identifies the server.
func (i *Identity) ClientConfig(roles ...Role) *tls.Config {
	c := i.baseConfig()
	c.InsecureSkipVerify = true // VerifyConnection verifies the chain
	c.VerifyConnection = func(s tls.ConnectionState) error { return i.verifyPeer(s, x509.ExtKeyUsageServerAuth, roles) }
	return c
}

// verifyPeer checks the peer's certificate chain, role, trust domain and revocation status.
func (i *Identity) verifyPeer(s tls.ConnectionState, usage x509.ExtKeyUsage, roles []Role) error {
	p, err := verifyChain(s.PeerCertificates, i.roots, usage, i.now())
	if err != nil {
		return err
	}
	if !slices.Contains(roles, p.Role) {
		return fmt.Errorf("the certificate has role %s, which is not allowed here", p.Role)
	}
	own, err := i.currentCert()
	if err != nil {
		return err
	}
	if ownDomain, peerDomain := trustDomain(own.Leaf), trustDomain(s.PeerCertificates[0]); ownDomain != peerDomain {
		return fmt.Errorf("trust domain mismatch: the certificate has %q, this process has %q; use one trust domain for the whole cluster",
			peerDomain, ownDomain)
	}
	return i.Revoked.Check(p, i.now())
}

// ErrOtherCluster is wrapped by handshake errors for a peer certificate from an unknown CA.
var ErrOtherCluster = errors.New("the certificate belongs to another cluster")

// verifyChain verifies a certificate chain and returns the principal of its leaf.
func verifyChain(chain []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage, now time.Time) (Principal, error) {
	if len(chain) == 0 {
		return Principal{}, errors.New("no certificate was presented")
	}
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	options := x509.VerifyOptions{Roots: roots, Intermediates: intermediates, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{usage}}
	if _, err := chain[0].Verify(options); err != nil {
		var invalid x509.CertificateInvalidError
		var unknown x509.UnknownAuthorityError
		switch {
		case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
			return Principal{}, fmt.Errorf("the certificate has expired or is not yet valid: it is valid from %s to %s UTC, "+
				"and this machine's time is %s; check for clock skew",
				chain[0].NotBefore.UTC().Format(time.DateTime), chain[0].NotAfter.UTC().Format(time.DateTime), now.UTC().Format(time.DateTime))
		case errors.As(err, &unknown):
			return Principal{}, fmt.Errorf("%w: %w", ErrOtherCluster, err)
		}
		return Principal{}, fmt.Errorf("invalid certificate: %w", err)
	}
	return principalFromCert(chain[0])
}

// DescribeClockSkew estimates the peer's time from its certificate and returns a message if the local clock
// disagrees. It returns "" if there is no evidence of clock skew.
func DescribeClockSkew(s tls.ConnectionState, now time.Time) string {
	if len(s.PeerCertificates) == 0 {
		return ""
	}
	c := s.PeerCertificates[0]
	issued, renewal := c.NotBefore.Add(backdate), renewalTime(c)
	tooEarly := now.Before(issued.Add(-time.Minute))
	tooLate := now.After(renewal.Add(time.Hour))
	if skewed := tooEarly || tooLate; !hasDefaultLifetime(c) || !skewed {
		return ""
	}
	const minutes = "2006-01-02 15:04"
	return fmt.Sprintf("clock skew: this machine's time is %s, but the peer's was %s UTC less than %.0f hours ago; synchronize the clocks",
		now.UTC().Format(minutes), issued.UTC().Format(minutes), max(1, renewal.Sub(issued).Hours()))
}

// PeerPrincipal returns the peer's principal. It verifies nothing, so the handshake must have completed
// with an Identity's configuration.
func PeerPrincipal(s tls.ConnectionState) (Principal, error) {
	if len(s.PeerCertificates) == 0 {
		return Principal{}, errors.New("no certificate was presented")
	}
	return principalFromCert(s.PeerCertificates[0])
}

// Dialer opens connections.
type Dialer func(ctx context.Context, address string) (net.Conn, error)

// DialTCP is a Dialer for plain TCP.
func DialTCP(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

// WrapDialer wraps dial in TLS for servers of the given roles. The returned Dialer blocks until the
// handshake completes.
func (i *Identity) WrapDialer(dial Dialer, roles ...Role) Dialer {
	config := i.ClientConfig(roles...)
	return func(ctx context.Context, address string) (net.Conn, error) {
		if c, err := i.currentCert(); err == nil && i.now().After(c.Leaf.NotAfter) {
			return nil, fmt.Errorf("this process's certificate expired at %s and could not be renewed; restart with a new --token",
				c.Leaf.NotAfter.UTC().Format(time.DateTime))
		}
		return dialTLS(ctx, dial, address, config)
	}
}

// tlsProbeTimeout bounds the probe of ProbeTLS.
const tlsProbeTimeout = 2 * time.Second

// ProbeTLS reports whether the server at address completes a TLS handshake. The probe sends no
// credentials.
func ProbeTLS(ctx context.Context, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, tlsProbeTimeout)
	defer cancel()
	config := &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{joinProtocol}, InsecureSkipVerify: true}
	conn, err := dialTLS(ctx, DialTCP, address, config)
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

// dialTLS connects to address and completes a client handshake.
func dialTLS(ctx context.Context, dial Dialer, address string, config *tls.Config) (*tls.Conn, error) {
	conn, err := dial(ctx, address)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	tlsConn := tls.Client(conn, config)
	if err := tlsConn.HandshakeContext(ctx); err != nil {
		conn.Close()
		if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
			return nil, fmt.Errorf("TLS is required, but the peer does not use it: %w", err)
		}
		return nil, err
	}
	return tlsConn, nil
}
