package trust

import (
	"context"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// joinRequest asks a Signer for a certificate. A join is one request and one response over TLS,
// each JSON with a 4-byte length prefix. Unless the connection presents a certificate to renew, the
// request has a token's claim (its public part) and a proof of possession. The proof is bound to the connection and
// the certificate request, which prevents replay attacks and man-in-the-middle attacks.
type joinRequest struct {
	Request []byte // certificate signing request, DER
	Name    string
	Claim   []byte `json:",omitempty"` // public part of the token
	Holder  string `json:",omitempty"` // name of the token
	Proof   []byte `json:",omitempty"`
}

// joinResponse carries either a certificate or the reason for a rejection.
type joinResponse struct {
	Certificate []byte `json:",omitempty"` // DER
	Secret      string `json:",omitempty"` // cluster secret; for coordinators only
	Refusal     string `json:",omitempty"`
	Busy        bool   `json:",omitempty"` // the rejection is temporary
}

// Limits of a join. The timeout is the client's; a coordinator applies its usual connection
// deadline.
const (
	maxMessageSize = 16 << 10
	joinTimeout    = 10 * time.Second
)

// ErrRefused is wrapped by errors for a join that failed permanently, such as one with an invalid
// token or certificate. Retrying does not help.
var ErrRefused = errors.New("rejected by the coordinator")

// proveToken returns a proof of possession of a token's MAC, bound to one TLS connection and one
// certificate request.
func proveToken(mac [16]byte, s tls.ConnectionState, request []byte) ([]byte, error) {
	channelBinding, err := s.ExportKeyingMaterial("EXPORTER-mp-join", nil, 32)
	if err != nil {
		return nil, fmt.Errorf("bind the token proof to the connection: %w", err)
	}
	m := hmac.New(sha256.New, mac[:])
	m.Write(channelBinding)
	m.Write(request)
	return m.Sum(nil), nil
}

// Signer issues certificates in exchange for join tokens, and renews certificates. It is safe for
// concurrent use.
type Signer struct {
	authority *Authority
	limiter   *Limiter
	revoked   *RevocationList
}

// Rate limit of joins per address. The burst lets all workers of a machine join at once.
const (
	joinBurst     = 64
	joinPerSecond = 16
)

// NewSigner returns a Signer for a CA. It rejects the principals in revoked, which may be nil.
func NewSigner(a *Authority, revoked *RevocationList) *Signer {
	return &Signer{a, NewLimiter(joinBurst, joinPerSecond, a.now), revoked}
}

// HashName returns the keyed hash of a token name, by which a revocation recognizes the token.
func (signer *Signer) HashName(name string) NameHash { return signer.authority.HashName(name) }

// Serve handles one join on a connection for which IsJoin is true. The caller sets the
// connection's deadline and closes it. Serve returns the principal of the issued certificate, or an
// error. Both are safe to log.
func (signer *Signer) Serve(conn *tls.Conn) (Principal, error) {
	host, _, err := net.SplitHostPort(conn.RemoteAddr().String())
	if err != nil {
		host = conn.RemoteAddr().String()
	}
	var req joinRequest
	if err := readMessage(conn, &req); err != nil {
		return Principal{}, fmt.Errorf("read the join request: %w", err)
	}
	if !signer.limiter.Allow(host) {
		const busy = "too many join requests from this address; retry shortly"
		return Principal{}, errors.Join(errors.New(busy), writeMessage(conn, joinResponse{Refusal: busy, Busy: true}))
	}
	p, resp, err := signer.handleRequest(conn.ConnectionState(), req)
	if err != nil {
		return Principal{}, errors.Join(err, writeMessage(conn, joinResponse{Refusal: err.Error()}))
	}
	return p, writeMessage(conn, resp)
}

// handleRequest validates a join request and issues the certificate. The response to a coordinator's
// token also has the cluster secret. Its errors are also sent to the client.
func (signer *Signer) handleRequest(s tls.ConnectionState, req joinRequest) (p Principal, resp joinResponse, err error) {
	request, err := x509.ParseCertificateRequest(req.Request)
	if err != nil || request.CheckSignature() != nil {
		return p, resp, errors.New("the certificate request is malformed or has an invalid signature")
	}
	if _, ok := request.PublicKey.(ed25519.PublicKey); !ok {
		return p, resp, errors.New("the certificate request's key is not Ed25519")
	}
	if len(req.Claim) > 0 {
		if p, err = signer.verifyToken(s, req); err != nil {
			return p, resp, err
		}
	} else {
		if p, err = PeerPrincipal(s); err != nil { // the handshake verified the certificate
			return p, resp, errors.New("a join request needs a token or a certificate to renew")
		}
		if p.Token == (TokenID{}) { // issued by an earlier version
			p.Token = newTokenID(s.PeerCertificates[0].NotBefore)
		}
	}
	p = p.sanitized()
	if err := signer.revoked.Check(p, signer.authority.now()); err != nil {
		return p, resp, err
	}
	if p.Role == Coordinator {
		if len(req.Claim) == 0 {
			return p, resp, errors.New("coordinators sign their own certificates")
		}
		resp.Secret = signer.authority.secret
	}
	resp.Certificate, err = signer.authority.issue(request.PublicKey, p)
	return p, resp, err
}

// verifyToken checks the token proof of a request and returns the principal to certify.
func (signer *Signer) verifyToken(s tls.ConnectionState, req joinRequest) (Principal, error) {
	t, err := parseClaim(req.Claim)
	if err != nil {
		return Principal{}, err
	}
	want, err := proveToken(signer.authority.tokenMAC(t), s, req.Request)
	if err != nil {
		return Principal{}, err
	}
	if !hmac.Equal(want, req.Proof) {
		return Principal{}, errors.New("the token is incomplete or belongs to another cluster")
	}
	t.Holder = req.Holder
	return Principal{t.Role, req.Name, t.ID, t.Holder}, signer.authority.checkNameAndExpiry(t)
}

// Joiner exchanges a join token for a certificate.
type Joiner struct {
	Token     Token
	Name      string   // display name of this process
	Addresses []string // coordinators, in the order in which they are tried
	Dial      Dialer
	Now       func() time.Time
	OnError   func(error) // called when a round fails with a new error; may be nil
}

// Enroll tries the coordinators repeatedly until one issues a certificate, all reject the token
// (ErrRefused), or ctx is done. The caller must call Run on the identity to keep it renewed.
func (j Joiner) Enroll(ctx context.Context) (*Identity, error) {
	i := &Identity{roots: x509.NewCertPool(), now: j.Now}
	first, root, _, err := j.joinWithRetry(ctx, nil)
	if err != nil {
		return nil, err
	}
	i.cert = first
	i.roots.AddCert(root)
	i.requestRenewal = func(ctx context.Context, cert *tls.Certificate) (*tls.Certificate, error) {
		ctx, cancel := context.WithTimeout(ctx, joinTimeout)
		defer cancel()
		if !j.Now().Before(cert.Leaf.NotAfter) {
			cert = nil // expired: fall back to the token, which may still be valid
		}
		c, _, _, err := j.joinWithRetry(ctx, cert)
		return c, err
	}
	return i, nil
}

// FetchSecret is like Enroll for a new coordinator. It returns the cluster secret, from which the
// coordinator derives the CA.
func (j Joiner) FetchSecret(ctx context.Context) (string, error) {
	_, _, secret, err := j.joinWithRetry(ctx, nil)
	if err == nil && secret == "" {
		err = fmt.Errorf("%w: it returned a certificate instead of the cluster secret", ErrRefused)
	}
	return secret, err
}

// joinWithRetry calls joinOnce on each address in turn, with backoff between rounds. It stops on
// success, when all addresses reject the request, or when ctx is done.
func (j Joiner) joinWithRetry(ctx context.Context, cert *tls.Certificate) (*tls.Certificate, *x509.Certificate, string, error) {
	lastReported := ""
	for backoff := 100 * time.Millisecond; ; backoff = min(2*backoff, 2*time.Second) {
		var errs []error
		rejections := 0
		for _, a := range j.Addresses {
			c, root, secret, err := j.joinOnce(ctx, a, cert)
			if err == nil {
				return c, root, secret, nil
			}
			if errors.Is(err, ErrRefused) {
				rejections++
			}
			errs = append(errs, fmt.Errorf("join at %s: %w", a, err))
		}
		err := errors.Join(errs...)
		if rejections == len(j.Addresses) {
			return nil, nil, "", err
		}
		if j.OnError != nil && ctx.Err() == nil && err.Error() != lastReported {
			lastReported = err.Error()
			j.OnError(err)
		}
		select {
		case <-ctx.Done():
			return nil, nil, "", err
		case <-time.After(backoff):
		}
	}
}

// joinOnce makes one join request, authenticated by cert or, if cert is nil, by the token. It
// returns the new certificate, the CA certificate and, for a coordinator, the cluster secret.
func (j Joiner) joinOnce(ctx context.Context, address string, cert *tls.Certificate) (*tls.Certificate, *x509.Certificate, string, error) {
	fail := func(err error) (*tls.Certificate, *x509.Certificate, string, error) { return nil, nil, "", err }
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return fail(fmt.Errorf("generate a key: %w", err))
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return fail(fmt.Errorf("create a certificate request: %w", err))
	}
	var root *x509.Certificate
	config := &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{joinProtocol}, Time: j.Now,
		InsecureSkipVerify: true, // VerifyConnection checks the CA that the token pins
		VerifyConnection: func(s tls.ConnectionState) (err error) {
			root, err = j.verifyPinnedCA(s)
			return err
		},
	}
	if cert != nil {
		config.Certificates = []tls.Certificate{*cert}
	}
	conn, err := dialTLS(ctx, j.Dial, address, config)
	if err != nil {
		return fail(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(joinTimeout))
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })()
	req := joinRequest{Request: request, Name: j.Name}
	if cert == nil {
		req.Claim, req.Holder = j.Token.claim(), j.Token.Holder
		if req.Proof, err = proveToken(j.Token.mac, conn.ConnectionState(), request); err != nil {
			return fail(err)
		}
	}
	if err := writeMessage(conn, req); err != nil {
		return fail(err)
	}
	var resp joinResponse
	if err := readMessage(conn, &resp); err != nil {
		return fail(err)
	}
	switch {
	case resp.Busy:
		return fail(errors.New(resp.Refusal))
	case resp.Refusal != "":
		return fail(fmt.Errorf("%w: %s", ErrRefused, resp.Refusal))
	}
	c, err := newTLSCertificate(resp.Certificate, root.Raw, key)
	if err != nil {
		return fail(err)
	}
	if p, err := principalFromCert(c.Leaf); err != nil || p.Role != j.Token.Role || c.Leaf.CheckSignatureFrom(root) != nil {
		return fail(fmt.Errorf("%w: the issued certificate does not match the request", ErrRefused))
	}
	return c, root, resp.Secret, nil
}

// verifyPinnedCA returns the CA that the token pins from the server's chain, after checking that
// the server is a coordinator certified by it.
func (j Joiner) verifyPinnedCA(s tls.ConnectionState) (*x509.Certificate, error) {
	for _, c := range s.PeerCertificates {
		if sha256.Sum256(c.Raw) != j.Token.fingerprint {
			continue
		}
		roots := x509.NewCertPool()
		roots.AddCert(c)
		p, err := verifyChain(s.PeerCertificates, roots, x509.ExtKeyUsageServerAuth, j.Now())
		if err != nil {
			return nil, err
		}
		if p.Role != Coordinator {
			return nil, fmt.Errorf("%w: the server has role %s, not coordinator", ErrRefused, p.Role)
		}
		return c, nil
	}
	return nil, fmt.Errorf("%w: the server and the token belong to different clusters, or another server is using this address", ErrRefused)
}

// writeMessage writes a length-prefixed JSON message.
func writeMessage(w io.Writer, message any) error {
	text, err := json.Marshal(message)
	if err != nil {
		return fmt.Errorf("encode the join request: %w", err)
	}
	_, err = w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(text))), text...))
	return err
}

// readMessage reads a length-prefixed JSON message.
func readMessage(r io.Reader, message any) error {
	size := make([]byte, 4)
	if _, err := io.ReadFull(r, size); err != nil {
		return err
	}
	n := binary.BigEndian.Uint32(size)
	if n > maxMessageSize {
		return fmt.Errorf("message of %d bytes exceeds the limit of %d", n, maxMessageSize)
	}
	text := make([]byte, n)
	if _, err := io.ReadFull(r, text); err != nil {
		return err
	}
	return json.Unmarshal(text, message)
}
