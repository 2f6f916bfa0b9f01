package trust

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"time"
)

// ErrSecret is returned by NewAuthority for a secret that is too short.
var ErrSecret = errors.New("the cluster secret must have at least 16 characters, so that it cannot be guessed")

// CertLifetime is the validity period of a certificate. Renewal starts halfway through.
const CertLifetime = 24 * time.Hour

// backdate is how far NotBefore precedes the time of issue, to tolerate clock skew. A clock can be
// hours off after a suspend, or if local time is mistaken for UTC. Backdating grants nothing extra,
// because an issuer can sign at any time.
const backdate = 12 * time.Hour

// minSecretLength is the minimum length of a cluster secret in bytes.
const minSecretLength = 16

// pbkdf2Iterations makes guessing a secret expensive.
const pbkdf2Iterations = 200_000

// NewSecret returns a random 256-bit cluster secret.
func NewSecret() string {
	b := make([]byte, 32)
	rand.Read(b)
	return base64.RawURLEncoding.EncodeToString(b)
}

// Authority is a cluster's certificate authority (CA). It issues certificates and join tokens. All
// of its keys are derived from the cluster secret, so processes with the same secret act as the
// same CA without communicating. It is safe for concurrent use.
type Authority struct {
	key      ed25519.PrivateKey
	root     *x509.Certificate
	tokenKey []byte            // HMAC key of join tokens
	webKey   *ecdsa.PrivateKey // of the separate CA for HTTPS servers; see web.go
	secret   string
	now      func() time.Time
}

// NewAuthority derives the CA from a cluster secret. now is its clock.
func NewAuthority(secret string, now func() time.Time) (*Authority, error) {
	if len(secret) < minSecretLength {
		return nil, ErrSecret
	}
	a := &Authority{secret: secret, now: now}
	master, err := pbkdf2.Key(sha256.New, secret, []byte("mp cluster 1"), pbkdf2Iterations, 32)
	if err != nil {
		return nil, fmt.Errorf("derive a key from the cluster secret: %w", err)
	}
	seed, err := hkdf.Expand(sha256.New, master, "certificate authority", ed25519.SeedSize)
	if err != nil {
		return nil, fmt.Errorf("derive the CA key: %w", err)
	}
	if a.tokenKey, err = hkdf.Expand(sha256.New, master, "join tokens", sha256.Size); err != nil {
		return nil, fmt.Errorf("derive the join token key: %w", err)
	}
	a.key = ed25519.NewKeyFromSeed(seed)
	if a.webKey, err = deriveWebCAKey(master); err != nil {
		return nil, err
	}
	// The certificate must be deterministic, because tokens pin its hash.
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "mp cluster"},
		NotBefore: time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC), NotAfter: time.Date(2120, 1, 1, 0, 0, 0, 0, time.UTC),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, a.key.Public(), a.key)
	if err != nil {
		return nil, fmt.Errorf("sign the CA certificate: %w", err)
	}
	if a.root, err = x509.ParseCertificate(der); err != nil {
		return nil, fmt.Errorf("read the CA certificate: %w", err)
	}
	return a, nil
}

// IsSecret reports whether text is the cluster secret. It compares in constant time.
func (a *Authority) IsSecret(text string) bool {
	x, y := sha256.Sum256([]byte(text)), sha256.Sum256([]byte(a.secret))
	return hmac.Equal(x[:], y[:])
}

// String identifies the CA without revealing the secret.
func (a *Authority) String() string { return fmt.Sprintf("authority %x", a.fingerprint()) }

// GoString keeps %#v from revealing the secret.
func (a *Authority) GoString() string { return a.String() }

// ID identifies the CA, and so its secret, in files that others can read.
func (a *Authority) ID() string {
	sum := a.fingerprint()
	return fmt.Sprintf("%x", sum[:8])
}

func (a *Authority) fingerprint() [sha256.Size]byte { return sha256.Sum256(a.root.Raw) }

func (a *Authority) rootPool() *x509.CertPool {
	p := x509.NewCertPool()
	p.AddCert(a.root)
	return p
}

// issue signs a certificate that binds the public key to p, and returns it in DER form.
func (a *Authority) issue(public crypto.PublicKey, p Principal) ([]byte, error) {
	p = p.sanitized()
	now := a.now()
	template := &x509.Certificate{
		SerialNumber: newSerialNumber(), Subject: pkix.Name{CommonName: p.Name, OrganizationalUnit: []string{string(p.Role)}},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(CertLifetime), URIs: []*url.URL{p.spiffeID()},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}, BasicConstraintsValid: true,
	}
	if p.Token != (TokenID{}) {
		template.Subject.SerialNumber = hex.EncodeToString(p.Token[:])
	}
	if p.Holder != "" {
		template.Subject.Organization = []string{p.Holder}
	}
	if p.Role.isServer() {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.root, public, a.key)
	if err != nil {
		return nil, fmt.Errorf("sign a certificate for %s: %w", p, err)
	}
	return der, nil
}

func newSerialNumber() *big.Int {
	serial := make([]byte, 16)
	rand.Read(serial)
	serial[0] &= 0x7f
	return new(big.Int).SetBytes(serial)
}

// Identity returns an identity for p that signs and renews its own certificates with this CA.
func (a *Authority) Identity(p Principal) (*Identity, error) {
	i := &Identity{roots: a.rootPool(), now: a.now}
	i.refresh = func(cert *tls.Certificate) (*tls.Certificate, error) {
		if cert != nil && a.now().Before(renewalTime(cert.Leaf)) {
			return cert, nil
		}
		public, key, err := ed25519.GenerateKey(rand.Reader)
		if err != nil {
			return nil, fmt.Errorf("generate a key: %w", err)
		}
		der, err := a.issue(public, p)
		if err != nil {
			return nil, err
		}
		return newTLSCertificate(der, a.root.Raw, key)
	}
	if _, err := i.currentCert(); err != nil {
		return nil, err
	}
	return i, nil
}

// newTLSCertificate combines a DER leaf certificate, the CA certificate and the leaf's private key.
func newTLSCertificate(der, root []byte, key crypto.PrivateKey) (*tls.Certificate, error) {
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("read a certificate: %w", err)
	}
	return &tls.Certificate{Certificate: [][]byte{der, root}, PrivateKey: key, Leaf: leaf}, nil
}

// renewalTime returns the midpoint of a certificate's lifetime. Backdating by an Authority is not
// counted.
func renewalTime(c *x509.Certificate) time.Time {
	life := c.NotAfter.Sub(c.NotBefore)
	if hasDefaultLifetime(c) {
		life = CertLifetime
	}
	return c.NotAfter.Add(-life / 2)
}

// hasDefaultLifetime reports whether c has the validity period of a certificate that an Authority
// issued.
func hasDefaultLifetime(c *x509.Certificate) bool {
	return c.NotAfter.Sub(c.NotBefore) == backdate+CertLifetime
}
