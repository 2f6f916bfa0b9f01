package trust

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// tokenPrefix begins every join token, and no secret that is taken for one.
const tokenPrefix = "mp1_"

// ErrToken is in the chain of what ParseToken returns.
var ErrToken = errors.New("invalid join token")

// Token lets whoever has it get certificates of one role until it expires. It pins the authority, so that nobody else can
// answer in its place, and proves itself without being sent. Nothing is kept of it: every holder of the cluster's secret can
// make one and check one.
type Token struct {
	Role    Role
	Expires time.Time // whole seconds
	Holder  string    // its name, which the mark in ID confirms; empty: none, or an earlier version created it

	ID          TokenID
	fingerprint [sha256.Size]byte // of the authority's certificate
	proof       [16]byte          // follows from the above and the cluster's secret
}

// TokenID tells tokens apart: when one was made, in seconds, and a mark of the name that it was given.
type TokenID [8]byte

// newTokenID is that of a token without a name.
func newTokenID(made time.Time) (i TokenID) {
	binary.BigEndian.PutUint32(i[:4], uint32(made.Unix()))
	rand.Read(i[4:])
	return i
}

// made is when the token was made; a token of an earlier version has any time.
func (i TokenID) made() time.Time { return time.Unix(int64(binary.BigEndian.Uint32(i[:4])), 0) }

func (i TokenID) mark() Mark { return Mark(i[4:]) }

// Mark stands for a token's name, which only whoever knows the cluster's secret can find.
type Mark [4]byte

// MarkOf is the mark of the tokens with a name.
func (a *Authority) MarkOf(name string) (m Mark) {
	h := hmac.New(sha256.New, a.tokenKey)
	h.Write([]byte("name " + name))
	copy(m[:], h.Sum(nil))
	return m
}

// Token makes a join token for a role. By its name, which may be empty, it can be revoked.
func (a *Authority) Token(role Role, validFor time.Duration, name string) Token {
	t := Token{Role: role, Expires: time.Unix(a.now().Add(validFor).Unix(), 0), ID: newTokenID(a.now()), fingerprint: a.fingerprint()}
	if mark := a.MarkOf(name); name != "" {
		copy(t.ID[4:], mark[:])
		if len(name) <= maxName && utf8.ValidString(name) { // a certificate can store it
			t.Holder = name
		}
	}
	t.proof = a.proofOf(t)
	return t
}

// Check reads a token that somebody shows, and says whether it is this cluster's and good now. Who joins does not show it: see Joiner.
func (a *Authority) Check(text string) (Token, error) {
	t, err := ParseToken(text)
	want := a.proofOf(t)
	switch {
	case err != nil:
		return Token{}, err
	case t.fingerprint != a.fingerprint() || !hmac.Equal(want[:], t.proof[:]):
		return Token{}, fmt.Errorf("%w: it belongs to another cluster", ErrToken)
	}
	return t, a.usable(t)
}

// usable refuses a genuine token that has expired or whose name was changed.
func (a *Authority) usable(t Token) error {
	if t.Holder != "" && a.MarkOf(t.Holder) != t.ID.mark() {
		return errors.New("the name at the end of the token is not the one it was created with; paste the complete token")
	}
	if now := a.now(); !now.Before(t.Expires) {
		return fmt.Errorf("the token expired at %s; create a new one with `mp token`", t.Expires.UTC().Format(time.DateTime))
	}
	return nil
}

// claim is what of a token may be sent.
func (t Token) claim() []byte {
	b := []byte{byte(slices.Index(Roles(), t.Role))}
	b = binary.BigEndian.AppendUint32(b, uint32(t.Expires.Unix()))
	return append(b, t.ID[:]...)
}

const claimSize = 1 + 4 + 8

// parseClaim is the reverse of claim.
func parseClaim(b []byte) (Token, error) {
	if len(b) != claimSize || int(b[0]) >= len(Roles()) {
		return Token{}, fmt.Errorf("%w: it was created by an incompatible version of mp", ErrToken)
	}
	t := Token{Role: Roles()[b[0]], Expires: time.Unix(int64(binary.BigEndian.Uint32(b[1:])), 0)}
	copy(t.ID[:], b[5:])
	return t, nil
}

// proofOf is the secret part of a token.
func (a *Authority) proofOf(t Token) (p [16]byte) {
	m := hmac.New(sha256.New, a.tokenKey)
	m.Write(t.claim())
	copy(p[:], m.Sum(nil))
	return p
}

// Text is what a person pastes. It is a secret until the token expires.
func (t Token) Text() string {
	b := append(t.claim(), t.fingerprint[:]...)
	text := tokenPrefix + base64.RawURLEncoding.EncodeToString(append(b, t.proof[:]...))
	if t.Holder != "" {
		text += "." + url.QueryEscape(t.Holder)
	}
	return text
}

// String hides the secret.
func (t Token) String() string {
	return fmt.Sprintf("a %s token, valid until %s", t.Role, t.Expires.UTC().Format(time.DateTime))
}

// GoString is String, so that %#v shows no secret either.
func (t Token) GoString() string { return t.String() }

// IsToken tells a join token from a cluster's secret.
func IsToken(text string) bool { return strings.HasPrefix(text, tokenPrefix) }

// ParseToken reads Text. Its error, an ErrToken, does not repeat it.
func ParseToken(text string) (Token, error) {
	rest, ok := strings.CutPrefix(text, tokenPrefix)
	rest, holder, _ := strings.Cut(rest, ".")
	holder, malformed := url.QueryUnescape(holder)
	b, err := base64.RawURLEncoding.DecodeString(rest)
	if !ok || err != nil || malformed != nil || len(b) != claimSize+sha256.Size+16 {
		return Token{}, fmt.Errorf("%w: it is corrupt or truncated; paste the complete token, which starts with %s", ErrToken, tokenPrefix)
	}
	t, err := parseClaim(b[:claimSize])
	t.Holder = holder
	copy(t.fingerprint[:], b[claimSize:])
	copy(t.proof[:], b[claimSize+sha256.Size:])
	return t, err
}
