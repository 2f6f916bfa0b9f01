package coordinator

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"mp/internal/plain"
	"mp/protocol/trust"
)

// maxCallerNames limits the memory of callerNames, because callers choose their own names.
const maxCallerNames = 10_000

// callerNames are the names by which the callers since a node's start can be revoked. Tokens are stateless, so a
// mistyped name cannot be recognized otherwise. The zero value is empty. It is safe for concurrent use.
type callerNames struct {
	mu    sync.Mutex
	names map[string]bool
}

// add records the name of a caller and that of its token.
func (c *callerNames) add(p trust.Principal) {
	if p.Role == trust.Coordinator && p.Token == (trust.TokenID{}) { // it has the secret, and cannot be revoked
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.names == nil {
		c.names = map[string]bool{}
	}
	for _, name := range []string{p.Holder, p.Name} {
		if name != "" && len(c.names) < maxCallerNames {
			c.names[name] = true
		}
	}
}

// find reports whether name is recorded. If not, similar is the one that it may misspell, or "".
func (c *callerNames) find(name string) (isKnown bool, similar string) {
	c.mu.Lock()
	all := slices.Sorted(maps.Keys(c.names))
	c.mu.Unlock()

	if slices.Contains(all, name) {
		return true, ""
	}
	if i := slices.IndexFunc(all, func(other string) bool { return strings.EqualFold(other, name) }); i >= 0 {
		return false, all[i]
	}
	return false, plain.Nearest(name, all)
}
