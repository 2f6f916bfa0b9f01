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

// tokenPrefix distinguishes join tokens from cluster secrets.
const tokenPrefix = "mp1_"

// ErrToken is wrapped by the errors of ParseToken.
var ErrToken = errors.New("invalid join token")

// Token is a join token: it lets its bearer obtain certificates of one role until it expires. It
// pins the CA, so that no other server can impersonate a coordinator, and a join proves possession
// of it without sending it. Tokens are stateless: anyone with the cluster secret can create and
// verify them.
type Token struct {
	Role    Role
	Expires time.Time // truncated to seconds
	Holder  string    // the token's name, authenticated by the hash in ID; empty if unnamed or from an earlier version

	ID          TokenID
	fingerprint [sha256.Size]byte // SHA-256 of the CA certificate
	mac         [16]byte          // secret part: an HMAC of the public part; see claim
}

// TokenID identifies a token: four bytes of creation time in Unix seconds, then the hash of its
// name, or random bytes if it has none.
type TokenID [8]byte

// newTokenID returns the ID of an unnamed token.
func newTokenID(created time.Time) (i TokenID) {
	binary.BigEndian.PutUint32(i[:4], uint32(created.Unix()))
	rand.Read(i[4:])
	return i
}

// createdAt returns the token's creation time. It is random for tokens of earlier versions.
func (i TokenID) createdAt() time.Time { return time.Unix(int64(binary.BigEndian.Uint32(i[:4])), 0) }

func (i TokenID) nameHash() NameHash { return NameHash(i[4:]) }

// NameHash is a keyed hash of a token's name. Computing it requires the cluster secret.
type NameHash [4]byte

// HashName returns the hash of a token name.
func (a *Authority) HashName(name string) (m NameHash) {
	h := hmac.New(sha256.New, a.tokenKey)
	h.Write([]byte("name " + name))
	copy(m[:], h.Sum(nil))
	return m
}

// NewToken creates a join token for a role. The optional name allows revoking it individually.
func (a *Authority) NewToken(role Role, validFor time.Duration, name string) Token {
	t := Token{Role: role, Expires: time.Unix(a.now().Add(validFor).Unix(), 0), ID: newTokenID(a.now()), fingerprint: a.fingerprint()}
	if hash := a.HashName(name); name != "" {
		copy(t.ID[4:], hash[:])
		if len(name) <= maxNameLength && utf8.ValidString(name) { // fits in a certificate
			t.Holder = name
		}
	}
	t.mac = a.tokenMAC(t)
	return t
}

// VerifyToken parses a bearer token and verifies that it belongs to this cluster and has not expired.
// Joins do not send the token; see Joiner.
func (a *Authority) VerifyToken(text string) (Token, error) {
	t, err := ParseToken(text)
	want := a.tokenMAC(t)
	switch {
	case err != nil:
		return Token{}, err
	case t.fingerprint != a.fingerprint() || !hmac.Equal(want[:], t.mac[:]):
		return Token{}, fmt.Errorf("%w: it belongs to another cluster", ErrToken)
	}
	return t, a.checkNameAndExpiry(t)
}

// checkNameAndExpiry returns an error if an authentic token has a modified name or has expired.
func (a *Authority) checkNameAndExpiry(t Token) error {
	if t.Holder != "" && a.HashName(t.Holder) != t.ID.nameHash() {
		return errors.New("the name at the end of the token is not the one it was created with; paste the complete token")
	}
	if now := a.now(); !now.Before(t.Expires) {
		return fmt.Errorf("the token expired at %s; create a new one with `mp token`", t.Expires.UTC().Format(time.DateTime))
	}
	return nil
}

// claim encodes the public part of a token: its role, expiry and ID.
func (t Token) claim() []byte {
	b := []byte{byte(slices.Index(Roles(), t.Role))}
	b = binary.BigEndian.AppendUint32(b, uint32(t.Expires.Unix()))
	return append(b, t.ID[:]...)
}

const claimSize = 1 + 4 + 8

// parseClaim is the inverse of claim.
func parseClaim(b []byte) (Token, error) {
	if len(b) != claimSize || int(b[0]) >= len(Roles()) {
		return Token{}, fmt.Errorf("%w: it was created by an incompatible version of mp", ErrToken)
	}
	t := Token{Role: Roles()[b[0]], Expires: time.Unix(int64(binary.BigEndian.Uint32(b[1:])), 0)}
	copy(t.ID[:], b[5:])
	return t, nil
}

// tokenMAC computes the secret part of a token.
func (a *Authority) tokenMAC(t Token) (p [16]byte) {
	m := hmac.New(sha256.New, a.tokenKey)
	m.Write(t.claim())
	copy(p[:], m.Sum(nil))
	return p
}

// Text returns the encoded token, as passed to --token. It must be kept secret until the token
// expires.
func (t Token) Text() string {
	b := append(t.claim(), t.fingerprint[:]...)
	text := tokenPrefix + base64.RawURLEncoding.EncodeToString(append(b, t.mac[:]...))
	if t.Holder != "" {
		text += "." + url.QueryEscape(t.Holder)
	}
	return text
}

// String describes the token without revealing its secret part.
func (t Token) String() string {
	return fmt.Sprintf("a %s token, valid until %s", t.Role, t.Expires.UTC().Format(time.DateTime))
}

// GoString keeps %#v from revealing the secret part.
func (t Token) GoString() string { return t.String() }

// IsToken reports whether text is a join token rather than a cluster secret.
func IsToken(text string) bool { return strings.HasPrefix(text, tokenPrefix) }

// ParseToken is the inverse of Text. Its errors wrap ErrToken and never include the input.
func ParseToken(text string) (Token, error) {
	rest, hasPrefix := strings.CutPrefix(text, tokenPrefix)
	rest, holder, _ := strings.Cut(rest, ".")
	holder, unescapeErr := url.QueryUnescape(holder)
	b, decodeErr := base64.RawURLEncoding.DecodeString(rest)
	wellFormed := hasPrefix && decodeErr == nil && unescapeErr == nil
	if !wellFormed || len(b) != claimSize+sha256.Size+16 {
		return Token{}, fmt.Errorf("%w: it is corrupt or truncated; paste the complete token, which starts with %s", ErrToken, tokenPrefix)
	}
	t, err := parseClaim(b[:claimSize])
	t.Holder = holder
	copy(t.fingerprint[:], b[claimSize:])
	copy(t.mac[:], b[claimSize+sha256.Size:])
	return t, err
}
