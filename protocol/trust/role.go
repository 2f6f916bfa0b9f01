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

// Role is what a certificate lets its holder do.
type Role string

// The roles. A coordinator may do what anybody may; a viewer only looks.
const (
	Coordinator Role = "coordinator"
	Worker      Role = "worker"
	Client      Role = "client"
	Viewer      Role = "viewer"
)

// Roles lists them all. A token names one by its index: append only.
func Roles() []Role { return []Role{Coordinator, Worker, Client, Viewer} }

// serves says whether others connect to a role.
func (r Role) serves() bool { return r == Coordinator || r == Worker }

// Party is who a certificate speaks for.
type Party struct {
	Role  Role
	Name  string  // for people
	Token TokenID // by which it joined; zero: with the secret, or with a certificate of another authority
	// Holder is the name that the token was created with. Unlike Name, the party cannot choose it. Empty: the token has none.
	Holder string
}

func (p Party) String() string {
	if p.Holder != "" {
		return fmt.Sprintf("%s %q (named token)", p.Role, p.Holder)
	}
	if p.Name == "" {
		return "a " + string(p.Role)
	}
	return fmt.Sprintf("%s %q", p.Role, p.Name)
}

// maxName bounds what a party calls itself.
const maxName = 128

// clean makes a name one that certificates and logs can carry.
func (p Party) clean() Party {
	name := strings.Map(func(r rune) rune {
		if r > ' ' && r < 0x7f && !strings.ContainsRune(`"\/?#%`, r) {
			return r
		}
		return '_'
	}, p.Name)
	if name == "" {
		name = "unnamed"
	}
	p.Name = name[:min(len(name), maxName)]
	return p
}

// uri is where a certificate says who it speaks for, in the form that SPIFFE gives such names.
func (p Party) uri() *url.URL {
	return &url.URL{Scheme: "spiffe", Host: "mp", Path: "/" + string(p.Role) + "/" + p.Name}
}

// errNoRole is in the chain of what partyOf returns for a certificate that names no role.
var errNoRole = errors.New("the certificate has no role: it needs a URI SAN spiffe://DOMAIN/ROLE/NAME, where ROLE is coordinator, worker, client or viewer")

// partyOf reads who a certificate speaks for.
func partyOf(c *x509.Certificate) (Party, error) {
	for _, u := range c.URIs {
		role, name, _ := strings.Cut(strings.TrimPrefix(u.Path, "/"), "/")
		if u.Scheme == "spiffe" && slices.Contains(Roles(), Role(role)) {
			p := Party{Role: Role(role), Name: name}
			if id, err := hex.DecodeString(c.Subject.SerialNumber); err == nil && len(id) == len(p.Token) {
				p.Token, p.Holder = TokenID(id), strings.Join(c.Subject.Organization, "")
			}
			return p.clean(), nil
		}
	}
	return Party{}, errNoRole
}

// domainOf is the trust domain in the URI by which a certificate names its party.
func domainOf(c *x509.Certificate) string {
	for _, u := range c.URIs {
		if u.Scheme == "spiffe" {
			return u.Host
		}
	}
	return ""
}
