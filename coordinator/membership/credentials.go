package membership

import (
	"cmp"
	"fmt"
	"slices"
)

// CanRevoke reports whether the list of revocations has room for another name.
func (s *State) CanRevoke() bool { return len(s.Revoked) < maxRevoked }

// applyRevoke records the revocation of the access tokens issued to a name, or of all tokens,
// replacing an earlier one for the same name.
func (a *applier) applyRevoke(c *Revoke) Result {
	r := Revocation{Name: truncate(c.Name, maxName), Mark: truncate(c.Mark, maxName), Time: a.time}
	sameName := func(o Revocation) bool { return o.Name == r.Name }
	if c.Time != 0 {
		r.Time = c.Time
	}
	if i := slices.IndexFunc(a.Revoked, sameName); i >= 0 && c.Time != 0 && a.Revoked[i].Time >= c.Time {
		return Result{}
	}
	if r.Name != "" && len(a.Revoked) >= maxRevoked && !slices.ContainsFunc(a.Revoked, sameName) {
		return failf("%d names are already revoked; revoke all tokens or change the secret: %w", len(a.Revoked), ErrState)
	}
	a.Revoked = append(slices.DeleteFunc(a.Revoked, sameName), r)
	text := fmt.Sprintf("all existing tokens were revoked by %s", truncate(c.By, maxName))
	if r.Name != "" {
		text = fmt.Sprintf("the tokens of %q were revoked by %s", r.Name, truncate(c.By, maxName))
	}
	if c.Time != 0 {
		text = "an earlier revocation applies again: " + cmp.Or(r.Name, "all tokens that existed then")
	}
	a.emit(Event{Topic: TopicRevoke, Text: text})
	return Result{Events: a.events}
}

// minCredentialKeyBytes is the minimum length of a key that cannot be guessed.
const minCredentialKeyBytes = 16

// applySetCredentialKey stores the key that signs the credentials with which workers prove their
// IDs.
func (a *applier) applySetCredentialKey(k *SetCredentialKey) Result {
	if len(k.Key) < minCredentialKeyBytes || len(k.Key) > maxName {
		return failf("worker credential key of %d bytes: %w", len(k.Key), ErrCommand)
	}
	a.CredentialKey = k.Key
	a.announceRestore() // the first leader of a restored cluster sets a key before it schedules
	return Result{Events: a.events}
}
