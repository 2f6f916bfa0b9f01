package trust

import (
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// Role determines what the subject of a certificate may do.
type Role string

// The roles. A coordinator has all permissions, a worker runs jobs, a client submits and controls
// them, and a viewer has read-only access.
const (
	Coordinator Role = "coordinator"
	Worker      Role = "worker"
	Client      Role = "client"
	Viewer      Role = "viewer"
)

// Roles returns all roles. Tokens store an index into this list, so new roles must be appended.
func Roles() []Role { return []Role{Coordinator, Worker, Client, Viewer} }

// isServer reports whether processes of this role accept connections.
func (r Role) isServer() bool { return r == Coordinator || r == Worker }

// Principal is the authenticated subject of a certificate.
type Principal struct {
	Role  Role
	Name  string  // display name
	Token TokenID // ID of the token that was exchanged for the certificate; zero for the cluster secret or an external CA
	// Holder is the name that the token was created with, if any. Unlike Name, the joining process
	// cannot choose it.
	Holder string
}

func (p Principal) String() string {
	if p.Holder != "" {
		return fmt.Sprintf("%s %q (named token)", p.Role, p.Holder)
	}
	if p.Name == "" {
		return "a " + string(p.Role)
	}
	return fmt.Sprintf("%s %q", p.Role, p.Name)
}

// maxNameLength is the maximum length of a principal's name in bytes.
const maxNameLength = 128

// sanitized returns p with a name that is safe for certificates and logs.
func (p Principal) sanitized() Principal {
	name := strings.Map(func(r rune) rune {
		if r > ' ' && r < 0x7f && !strings.ContainsRune(`"\/?#%`, r) {
			return r
		}
		return '_'
	}, p.Name)
	if name == "" {
		name = "unnamed"
	}
	p.Name = name[:min(len(name), maxNameLength)]
	return p
}

// spiffeID returns the URI SAN that identifies p in a certificate.
func (p Principal) spiffeID() *url.URL {
	return &url.URL{Scheme: "spiffe", Host: "mp", Path: "/" + string(p.Role) + "/" + p.Name}
}

// errNoRole is returned by principalFromCert for a certificate without a role.
var errNoRole = errors.New("the certificate has no role: it needs a URI SAN spiffe://DOMAIN/ROLE/NAME, " +
	"where ROLE is coordinator, worker, client or viewer")

// principalFromCert extracts the principal from a certificate, without verifying it.
func principalFromCert(c *x509.Certificate) (Principal, error) {
	for _, u := range c.URIs {
		role, name, _ := strings.Cut(strings.TrimPrefix(u.Path, "/"), "/")
		if u.Scheme == "spiffe" && slices.Contains(Roles(), Role(role)) {
			p := Principal{Role: Role(role), Name: name}
			if id, err := hex.DecodeString(c.Subject.SerialNumber); err == nil && len(id) == len(p.Token) {
				p.Token, p.Holder = TokenID(id), strings.Join(c.Subject.Organization, "")
			}
			return p.sanitized(), nil
		}
	}
	return Principal{}, errNoRole
}

// trustDomain returns the trust domain of a certificate's SPIFFE ID, or "".
func trustDomain(c *x509.Certificate) string {
	for _, u := range c.URIs {
		if u.Scheme == "spiffe" {
			return u.Host
		}
	}
	return ""
}
