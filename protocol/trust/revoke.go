package trust

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// Revocation invalidates the join tokens that were created up to At, and the certificates that were issued for them.
type Revocation struct {
	Name     string    `json:"name"` // name of the token or principal; empty revokes all tokens
	NameHash NameHash  `json:"hash"` // hash of Name
	At       time.Time `json:"time"`
}

// covers reports whether r revokes p. A principal without a token uses the cluster secret or a certificate from an
// external CA. Only its name can be revoked, for good, and never that of a coordinator.
func (r Revocation) covers(p Principal, now time.Time) bool {
	hasName := r.Name != "" && p.Name == r.Name
	if p.Token == (TokenID{}) {
		return hasName && p.Role != Coordinator
	}
	created := p.Token.createdAt()
	existed := !created.After(r.At) || created.After(now.Add(24*time.Hour)) // tokens of earlier versions have a random creation time
	return existed && (r.Name == "" || hasName || p.Token.nameHash() == r.NameHash)
}

// MissingRevocations returns the entries of other that list does not include.
func MissingRevocations(list, other []Revocation) []Revocation {
	latest := make(map[string]time.Time, len(list))
	for _, r := range list {
		latest[r.Name] = r.At
	}
	return slices.DeleteFunc(slices.Clone(other), func(r Revocation) bool { return !r.At.After(latest[r.Name]) })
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
	r.setLocked(list)
}

// Add merges revocations into the list, which keeps the latest of each name, and returns the list.
func (r *RevocationList) Add(more []Revocation) []Revocation {
	r.mu.Lock()
	defer r.mu.Unlock()
	if missing := MissingRevocations(r.list, more); len(missing) > 0 {
		r.setLocked(append(MissingRevocations(missing, r.list), missing...))
	}
	return r.list
}

func (r *RevocationList) setLocked(list []Revocation) {
	r.list = list
	if r.changed != nil {
		close(r.changed)
		r.changed = nil
	}
}

// Changed returns a channel that is closed when the list changes.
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
