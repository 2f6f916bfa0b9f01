package server

import (
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"time"

	"mp/protocol/trust"
	"mp/web"
)

// keys are what opens a web page for who is not its user on this machine.
type keys struct {
	secret    string           // the page's own; empty: none
	link      string           // is in the address that is printed, and good while this process runs
	authority *trust.Authority // whose secret and join tokens do as well; nil: none
	revoked   *trust.Revoked
}

// How often an address may show a wrong token: at once, and then a second.
const (
	guessBurst     = 10
	guessPerSecond = 0.5
)

// PageAccess is what a token of a role opens of the web page; web.Open: nothing that is not open to everybody.
func PageAccess(r trust.Role) web.Access {
	switch r {
	case trust.Coordinator, trust.Client:
		return web.Control
	case trust.Viewer:
		return web.Look
	}
	return web.Open
}

// visitor says who shows a token.
func (k keys) visitor(text string) (web.Visitor, error) {
	switch {
	case k.link != "" && same(text, k.link):
		return web.Visitor{Name: "a user with the printed URL", Control: true}, nil
	case k.secret != "" && same(text, k.secret), k.authority != nil && k.authority.IsSecret(text):
		return web.Visitor{Name: "a user with the cluster secret", Control: true}, nil
	case k.authority == nil || !trust.IsToken(text):
		return web.Visitor{}, errors.New("invalid token")
	}
	t, err := k.authority.Check(text)
	if err != nil {
		return web.Visitor{}, err
	}
	access := PageAccess(t.Role)
	if access < web.Look {
		return web.Visitor{}, errors.New("a worker token cannot open the web page; create one with `mp token --role client`, or `--role viewer` for read-only access")
	}
	who := trust.Party{Role: t.Role, Token: t.ID, Holder: t.Holder}
	good := func() error { return k.revoked.Check(who, time.Now()) }
	return web.Visitor{Name: who.String(), Control: access == web.Control, Until: t.Expires, Good: good}, good()
}

// same compares in a time that tells nothing.
func same(a, b string) bool {
	x, y := sha256.Sum256([]byte(a)), sha256.Sum256([]byte(b))
	return hmac.Equal(x[:], y[:])
}
