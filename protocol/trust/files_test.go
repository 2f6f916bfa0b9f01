package trust

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// writeCertFiles writes a CA, a new certificate and its key to dir, with the given modification
// time.
func writeCertFiles(t *testing.T, a *Authority, dir string, role Role, modTime time.Time) Files {
	t.Helper()
	public, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := a.issue(public, Principal{Role: role, Name: "own"})
	if err != nil {
		t.Fatal(err)
	}
	pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	f := Files{CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, "cert.pem"), Key: filepath.Join(dir, "key.pem")}
	for path, b := range map[string]*pem.Block{
		f.CA: {Type: "CERTIFICATE", Bytes: a.root.Raw}, f.Key: {Type: "PRIVATE KEY", Bytes: pkcs8}, f.Cert: {Type: "CERTIFICATE", Bytes: der},
	} {
		if err := os.WriteFile(path, pem.EncodeToMemory(b), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(path, modTime, modTime); err != nil {
			t.Fatal(err)
		}
	}
	return f
}

func TestCertificateFilesAreReloaded(t *testing.T) {
	now := newFakeClock()
	a := testAuthority(t, secret, now)
	dir := t.TempDir()
	f := writeCertFiles(t, a, dir, Worker, now.now())
	i, err := f.Identity(now.now)
	if err != nil {
		t.Fatal(err)
	}
	s := startServer(t, testIdentity(t, a, Coordinator).ServerConfig(Worker), nil)
	first, _ := i.currentCert()
	if again, _ := i.currentCert(); again != first || i.Principal() != (Principal{Role: Worker, Name: "own"}) {
		t.Errorf("unchanged file: the certificate was reloaded or has the wrong principal %v", i.Principal())
	}
	now.advance(2 * CertLifetime)
	writeCertFiles(t, a, dir, Worker, now.now())
	if clientErr, serverErr := s.connect(t, i.WrapDialer(DialTCP, Coordinator)); clientErr != nil || serverErr != nil {
		t.Errorf("after the files were renewed: client error %v, server error %v", clientErr, serverErr)
	}
	if err := os.Remove(f.Cert); err != nil { // during a replacement, the loaded certificate stays in use
		t.Fatal(err)
	}
	if clientErr, serverErr := s.connect(t, i.WrapDialer(DialTCP, Coordinator)); clientErr != nil || serverErr != nil {
		t.Errorf("while the file is missing: client error %v, server error %v", clientErr, serverErr)
	}
}

func TestInvalidCertificateFiles(t *testing.T) {
	now := newFakeClock()
	a := testAuthority(t, secret, now)
	dir := t.TempDir()
	f := writeCertFiles(t, a, dir, Worker, now.now())
	caCopy := filepath.Join(dir, "nobody.pem")
	if err := os.WriteFile(caCopy, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.root.Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		files Files
		want  string
	}{
		"no file":            {Files{CA: dir + "/none", Cert: f.Cert, Key: f.Key}, "no such file"},
		"no PEM":             {Files{CA: f.Key, Cert: f.Cert, Key: f.Key}, "contains no PEM certificate"},
		"mismatched key":     {Files{CA: f.CA, Cert: caCopy, Key: f.Key}, "does not match"},
		"key as certificate": {Files{CA: f.CA, Cert: f.Key, Key: f.Key}, "certificate"},
	} {
		if _, err := c.files.Identity(now.now); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
	if err := (Files{CA: "x"}).Validate(); err == nil {
		t.Error("Validate accepted one of three paths")
	}
	if err := (Files{}).Validate(); err != nil || (Files{}).IsSet() {
		t.Errorf("no paths: got %v, want nil and not set", err)
	}
	if _, err := principalFromCert(a.root); err != errNoRole {
		t.Errorf("certificate without a role: got %v, want errNoRole", err)
	}
}
