package trust

import (
	"fmt"
	"sync"
	"time"
)

// Revocation ends join tokens and the certificates that were given for them.
type Revocation struct {
	Name string // of the tokens, or of who joined; empty: all
	Mark Mark   // of the name
	At   time.Time
}

// covers says whether somebody is shut out. Who came without a token is not by the revocation of all: a coordinator and whoever
// else knows the secret, for whom there must be another secret, and whom another authority knows.
func (r Revocation) covers(p Party, now time.Time) bool {
	switch {
	case p.Role == Coordinator:
		return false
	case r.Name != "":
		return p.Name == r.Name || p.Token != (TokenID{}) && p.Token.mark() == r.Mark
	case p.Token == (TokenID{}):
		return false
	}
	made := p.Token.made()
	return !made.After(r.At) || made.After(now.Add(24*time.Hour)) // a token of an earlier version has any time
}

// Revoked is the list of what a process was told is revoked. The zero value is empty. Safe for concurrent use.
type Revoked struct {
	mu      sync.Mutex
	list    []Revocation
	changed chan struct{} // closed by the next Set; nil: nobody waits for it
}

// Set replaces the list.
func (r *Revoked) Set(list []Revocation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.list = list
	if r.changed != nil {
		close(r.changed)
		r.changed = nil
	}
}

// Changed returns a channel that is closed when the list is another than now.
func (r *Revoked) Changed() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.changed == nil {
		r.changed = make(chan struct{})
	}
	return r.changed
}

// Check refuses who is on the list, which may be nil.
func (r *Revoked) Check(p Party, now time.Time) error {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, one := range r.list {
		if one.covers(p, now) {
			return fmt.Errorf("the token of %s was revoked at %s; request a new one", p, one.At.UTC().Format(time.DateTime))
		}
	}
	return nil
}
