package layout

import (
	"archive/zip"
	"encoding/json"
	"maps"
	"sync"
)

const factsSuffix = ".facts"

// factCache has the small results that Remember stores next to an index.
type factCache struct {
	id    string   // of the index, and the name of the file's only member
	paths []string // of the index
	// mayWrite is false for a reader, and after a cancellation, which makes images seem unreadable.
	mayWrite func() bool

	mu     sync.Mutex
	values map[string][]byte // as JSON
}

func newFactCache(id string, paths []string, mayWrite func() bool) *factCache {
	c := &factCache{id: id, paths: paths, mayWrite: mayWrite, values: map[string][]byte{}}
	for _, path := range paths {
		if z, err := zip.OpenReader(path + factsSuffix); err == nil {
			var values map[string][]byte
			if readMember(z, id, &values) == nil {
				maps.Copy(c.values, values)
			}
			z.Close()
		}
	}
	return c
}

// HasIndex reports whether the dataset has a current index, in which Remember stores its results.
func (r *Root) HasIndex() bool { return r.facts != nil && r.facts.id != "" }

// RememberInMemory makes Remember take effect without an index too. Call it before r is shared.
func (r *Root) RememberInMemory() {
	if r.facts == nil {
		r.facts = newFactCache("", nil, nil)
	}
}

// Remember returns the result of compute, which must depend only on the dataset and key. If the
// dataset has an index, the result is stored there until one of its files changes.
func Remember[T any](r *Root, key string, compute func() (T, error)) (value T, err error) {
	if r == nil || r.facts == nil {
		return compute()
	}

	c := r.facts
	c.mu.Lock()
	text := c.values[key]
	c.mu.Unlock()
	if json.Unmarshal(text, &value) == nil {
		return value, nil
	}

	if value, err = compute(); err != nil {
		return value, err
	}
	c.mu.Lock()
	c.values[key], err = json.Marshal(value)
	members := map[string]any{c.id: maps.Clone(c.values)}
	c.mu.Unlock()

	for _, path := range c.paths { // if none is writable, the next command computes it again
		if !c.mayWrite() || writeMembers(path+factsSuffix, members, c.paths) == nil {
			break
		}
	}
	return value, err
}
