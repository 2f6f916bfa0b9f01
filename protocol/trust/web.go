package trust

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"time"
)

// Web servers have a separate CA, because browsers do not support Ed25519 and verify host names instead of roles. It
// is also derived from the cluster secret, so a browser that trusts it accepts every web server of the cluster.

// webCertLifetime is the validity period of a web server's certificate.
const webCertLifetime = 90 * 24 * time.Hour

// deriveWebCAKey derives the P-256 key of the web CA from the master key.
func deriveWebCAKey(master []byte) (*ecdsa.PrivateKey, error) {
	for try := range 4 { // about one candidate in 2^32 is not a valid key
		seed, err := hkdf.Expand(sha256.New, master, fmt.Sprintf("authority of web pages %d", try), 32)
		if err != nil {
			return nil, fmt.Errorf("derive the web CA key: %w", err)
		}
		if key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), seed); err == nil {
			return key, nil
		}
	}
	panic("trust: four consecutive candidates are invalid keys")
}

// webCACert returns the certificate of the web CA. If hosts are given, it has name constraints, so
// that someone with the cluster secret cannot impersonate other sites to a browser that trusts it.
func (a *Authority) webCACert(hosts ...string) (*x509.Certificate, error) {
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: fmt.Sprintf("mp pages %x", a.fingerprint())[:17]},
		NotBefore: time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC), NotAfter: time.Date(2120, 1, 1, 0, 0, 0, 0, time.UTC),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	addNameConstraints(template, hosts)
	der, err := x509.CreateCertificate(rand.Reader, template, template, a.webKey.Public(), a.webKey)
	if err != nil {
		return nil, fmt.Errorf("sign the web CA certificate: %w", err)
	}
	return x509.ParseCertificate(der)
}

// addNameConstraints restricts a CA certificate to the given host names and IP addresses.
func addNameConstraints(template *x509.Certificate, hosts []string) {
	if len(hosts) == 0 {
		return
	}
	template.PermittedDNSDomainsCritical = true
	for _, h := range hosts {
		ip := net.ParseIP(h)
		if ip == nil {
			template.PermittedDNSDomains = append(template.PermittedDNSDomains, h)
			continue
		}
		if ipv4 := ip.To4(); ipv4 != nil {
			ip = ipv4
		}
		template.PermittedIPRanges = append(template.PermittedIPRanges, &net.IPNet{IP: ip, Mask: net.CIDRMask(8*len(ip), 8*len(ip))})
	}
	// An empty list would leave that type of name unrestricted.
	if len(template.PermittedDNSDomains) == 0 {
		template.ExcludedDNSDomains = []string{""}
	}
	if len(template.PermittedIPRanges) == 0 {
		template.ExcludedIPRanges = []*net.IPNet{
			{IP: net.IPv4zero.To4(), Mask: net.CIDRMask(0, 32)},
			{IP: net.IPv6zero, Mask: net.CIDRMask(0, 128)},
		}
	}
}

// WebCA returns the PEM certificate of the web CA for import into a browser, constrained to the
// given host names and IP addresses.
func (a *Authority) WebCA(hosts []string) ([]byte, error) {
	root, err := a.webCACert(hosts...)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Raw}), nil
}

// WebIdentity returns a self-renewing identity for a web server with the given host names and IP
// addresses. It has no roles or trusted CAs, so use it only with Identity.PublicServerConfig.
func (a *Authority) WebIdentity(hosts []string) (*Identity, error) {
	root, err := a.webCACert()
	if err != nil {
		return nil, err
	}
	i := &Identity{now: a.now}
	i.refresh = func(cert *tls.Certificate) (*tls.Certificate, error) {
		if cert != nil && a.now().Before(renewalTime(cert.Leaf)) {
			return cert, nil
		}
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return nil, fmt.Errorf("generate a key: %w", err)
		}
		template := &x509.Certificate{
			SerialNumber: newSerialNumber(), Subject: pkix.Name{CommonName: "mp"},
			NotBefore: a.now().Add(-backdate), NotAfter: a.now().Add(webCertLifetime),
			KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, BasicConstraintsValid: true,
		}
		for _, h := range hosts {
			if ip := net.ParseIP(h); ip != nil {
				template.IPAddresses = append(template.IPAddresses, ip)
			} else {
				template.DNSNames = append(template.DNSNames, h)
			}
		}
		der, err := x509.CreateCertificate(rand.Reader, template, root, key.Public(), a.webKey)
		if err != nil {
			return nil, fmt.Errorf("sign the web server certificate: %w", err)
		}
		c, err := newTLSCertificate(der, root.Raw, key)
		if err == nil {
			c.Certificate = c.Certificate[:1] // Omit the CA certificate: a browser has either the name-constrained version or none.
		}
		return c, err
	}
	_, err = i.currentCert()
	return i, err
}

// LoadWebIdentity returns a web server identity from a PEM certificate and key, which are reloaded when
// the certificate file changes. Use it only with Identity.PublicServerConfig.
func LoadWebIdentity(cert, key string, now func() time.Time) (*Identity, error) {
	i := &Identity{now: now, refresh: keyPairReloader(cert, key, func(*x509.Certificate) error { return nil })}
	_, err := i.currentCert()
	return i, err
}

// PublicServerConfig returns a server configuration that requires no client certificate. Authentication, if
// any, is left to the application.
func (i *Identity) PublicServerConfig() *tls.Config {
	c := i.baseConfig()
	c.GetClientCertificate = nil
	return c
}

// Fingerprint returns the SHA-256 of the current certificate in the format that browsers display.
func (i *Identity) Fingerprint() string {
	c, err := i.currentCert()
	if err != nil {
		return ""
	}
	return fmt.Sprintf("% X", sha256.Sum256(c.Leaf.Raw))
}
