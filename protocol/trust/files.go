package trust

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"time"
)

// Files holds the paths of PEM files from an external CA.
type Files struct {
	CA   string // trusted CA certificates
	Cert string // this process's certificate and any intermediates
	Key  string // private key of Cert
}

// IsSet reports whether any path is set.
func (f Files) IsSet() bool { return f != Files{} }

// Validate returns an error if only some of the paths are set.
func (f Files) Validate() error {
	if f.IsSet() && (f.CA == "" || f.Cert == "" || f.Key == "") {
		return errors.New("--tls-ca, --tls-cert and --tls-key must be given together")
	}
	return nil
}

// Identity loads an identity from the files. The certificate and key are reloaded when the
// certificate file changes, so rotation needs no restart. The CA certificates are read once.
func (f Files) Identity(now func() time.Time) (*Identity, error) {
	text, err := os.ReadFile(f.CA)
	if err != nil {
		return nil, fmt.Errorf("read the CA certificate: %w", err)
	}
	i := &Identity{roots: x509.NewCertPool(), now: now}
	if !i.roots.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s contains no PEM certificate", f.CA)
	}
	// Reject a certificate that does not name its holder's role: coordinator, worker, client or
	// viewer.
	i.refresh = keyPairReloader(f.Cert, f.Key, func(c *x509.Certificate) error {
		_, err := principalFromCert(c)
		return err
	})
	if _, err := i.currentCert(); err != nil {
		return nil, err
	}
	return i, nil
}

// keyPairReloader returns an Identity.refresh function that loads a key pair whenever the
// certificate file has changed. check may reject a certificate.
func keyPairReloader(certFile, keyFile string, check func(*x509.Certificate) error) func(*tls.Certificate) (*tls.Certificate, error) {
	var modTime time.Time // modification time of the loaded file; guarded by Identity.mu
	return func(cert *tls.Certificate) (*tls.Certificate, error) {
		info, err := os.Stat(certFile)
		if err != nil {
			return nil, fmt.Errorf("check for a newer certificate: %w", err)
		}
		if cert != nil && info.ModTime().Equal(modTime) {
			return cert, nil
		}
		c, err := tls.LoadX509KeyPair(certFile, keyFile)
		if err != nil {
			return nil, fmt.Errorf("read certificate %s with key %s: %w", certFile, keyFile, err)
		}
		if err := check(c.Leaf); err != nil {
			return nil, fmt.Errorf("certificate %s: %w", certFile, err)
		}
		modTime = info.ModTime()
		return &c, nil
	}
}
