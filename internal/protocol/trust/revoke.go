package trust

import (
	"fmt"
	"sync"
	"time"
)

// Revocation invalidates join tokens and the certificates that were issued for them.
type Revocation struct {
	Name     string   // name of the token or principal; empty revokes all tokens created up to At
	NameHash NameHash // hash of Name
	At       time.Time
}

// covers reports whether r revokes p. Coordinators are never revoked. Revoking all tokens does not
// affect principals without one: users of the cluster secret, which must be replaced instead, and
// certificates from an external CA.
func (r Revocation) covers(p Principal, now time.Time) bool {
	if p.Role == Coordinator {
		return false
	}
	hasToken := p.Token != (TokenID{})
	if r.Name != "" {
		return p.Name == r.Name || hasToken && p.Token.nameHash() == r.NameHash
	}
	if !hasToken {
		return false
	}
	created := p.Token.createdAt()
	return !created.After(r.At) || created.After(now.Add(24*time.Hour)) // tokens of earlier versions have a random creation time
}

// RevocationList is a process's copy of the revocation list. The zero value is an empty list. It is safe
// for concurrent use.
type RevocationList struct {
	mu      sync.Mutex
	list    []Revocation
	changed chan struct{} // closed by the next Set; nil if there are no waiters
}

// Set replaces the list.
func (r *RevocationList) Set(list []Revocation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.list = list
	if r.changed != nil {
		close(r.changed)
		r.changed = nil
	}
}

// Changed returns a channel that is closed by the next call to Set.
func (r *RevocationList) Changed() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.changed == nil {
		r.changed = make(chan struct{})
	}
	return r.changed
}

// Check returns an error if p is revoked. A nil list revokes nothing.
func (r *RevocationList) Check(p Principal, now time.Time) error {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, revocation := range r.list {
		if revocation.covers(p, now) {
			return fmt.Errorf("the token of %s was revoked at %s; request a new one", p, revocation.At.UTC().Format(time.DateTime))
		}
	}
	return nil
}
