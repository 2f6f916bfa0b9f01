package server

import (
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"mp/protocol/trust"
	"mp/run/web"
)

// webAuth authenticates visitors of the web page other than the local user, the OS user that runs
// this process.
type webAuth struct {
	secret    string                 // the page's own secret; may be empty
	urlToken  string                 // token in the printed URL; valid while this process runs
	authority *trust.Authority       // the cluster's CA, whose secret and join tokens (which grant a role) are accepted too; may be nil
	revoked   *trust.RevocationList  // revoked join tokens
	files     []trust.RevocationFile // the source of revoked in a process that has no cluster
}

// followFiles takes the revocations from the copies that coordinators keep next to the page's runs.
func (a *webAuth) followFiles(page web.Config) {
	a.revoked = &trust.RevocationList{}
	a.files = []trust.RevocationFile{a.authority.RevocationFile(page.Runs)}
	for _, run := range page.Selected {
		if target, err := filepath.EvalSymlinks(run); err == nil {
			run = target
		}
		a.files = append(a.files, a.authority.RevocationFile(filepath.Join(run, "..")))
	}
	a.files = slices.Compact(a.files)
}

// checkRevoked returns an error if p's token is revoked, or if that cannot be ruled out.
func (a webAuth) checkRevoked(p trust.Principal) error {
	for _, file := range a.files {
		list, err := file.Read()
		if err != nil {
			return err
		}
		a.revoked.Add(list)
	}
	return a.revoked.Check(p, time.Now())
}

// Rate limit for invalid tokens, per address.
const (
	guessBurst     = 10
	guessPerSecond = 0.5
)

// PageAccess returns the access to the web page that a role's token grants.
func PageAccess(r trust.Role) web.Access {
	switch r {
	case trust.Coordinator, trust.Client:
		return web.Control
	case trust.Viewer:
		return web.ReadOnly
	}
	return web.Open
}

// authenticate returns the visitor that a token identifies. Control in the result allows pausing
// and cancelling jobs, and Revalidate checks whether a join token has been revoked since.
func (a webAuth) authenticate(text string) (web.Visitor, error) {
	isPageSecret := a.secret != "" && constantTimeEqual(text, a.secret)
	switch {
	case a.urlToken != "" && constantTimeEqual(text, a.urlToken):
		return web.Visitor{Name: "a user with the printed URL", Control: true}, nil
	case isPageSecret, a.authority != nil && a.authority.IsSecret(text):
		return web.Visitor{Name: "a user with the cluster secret", Control: true}, nil
	case !trust.IsToken(text):
		return web.Visitor{}, errors.New("invalid token")
	case a.authority == nil:
		return web.Visitor{}, errors.New("invalid token: this page cannot check tokens from `mp token`, because it was started " +
			"without the cluster secret (--token); open the URL that mp printed")
	}
	t, err := a.authority.VerifyToken(text)
	if err != nil {
		return web.Visitor{}, err
	}
	access := PageAccess(t.Role)
	if access < web.ReadOnly {
		return web.Visitor{}, errors.New("a worker token cannot open the web page; create one with `mp token --role client`, or `--role viewer` for read-only access")
	}
	who := trust.Principal{Role: t.Role, Token: t.ID, Holder: t.Holder}
	checkRevoked := func() error { return a.checkRevoked(who) }
	return web.Visitor{Name: who.String(), Control: access == web.Control, Until: t.Expires, Revalidate: checkRevoked}, checkRevoked()
}

// constantTimeEqual compares two strings without leaking their content or length through timing.
func constantTimeEqual(a, b string) bool {
	x := sha256.Sum256([]byte(a))
	y := sha256.Sum256([]byte(b))
	return hmac.Equal(x[:], y[:])
}
