package mlflow

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"

	"mp/run/result"
	"mp/run/stored"
)

// Copies of a run directory share one run on the server, but each may lack results, withdrawals and training of the
// others. This file decides which of the server's results a copy may change.

// origin describes what a result on the server was computed from. It is stored in a tag, and is zero for the results
// of versions that did not set that.
type origin struct {
	Checkpoint string   `json:"checkpoint,omitempty"` // short ID of the weights; after a removal, of those at that time
	Records    []string `json:"records,omitempty"`    // short IDs
	Time       int64    `json:"time,omitempty"`       // of the newest record, in milliseconds
	Withdrawn  []string `json:"withdrawn,omitempty"`  // after a removal: the records whose withdrawal caused it
}

func formatOriginTag(key string) string { return "mp." + strings.TrimSuffix(key, "/") }

func (o origin) encode() string {
	text, _ := json.Marshal(o) // strings and integers cannot fail
	return string(text)
}

func decodeOrigin(text string) (o origin) {
	if json.Unmarshal([]byte(text), &o) != nil {
		return origin{}
	}
	return o
}

// runCopy is the state of the results in one run directory.
type runCopy struct {
	results  stored.Results
	states   map[string]result.State // by short ID
	namer    func() resultNamer      // lazy, because the logs must not be read again during training
	isBehind bool                    // see export.isBehind
	trained  map[string]int64        // see export.trained
}

func (x *export) readCopy(dir string) *runCopy {
	c := &runCopy{
		results:  stored.ReadResults(stored.Source{Dir: dir}),
		states:   map[string]result.State{},
		namer:    sync.OnceValue(func() resultNamer { return newResultNamer(dir) }),
		isBehind: x.isBehind(),
		trained:  x.trained,
	}
	for _, r := range c.results.Records {
		c.states[r.ShortID()] = r.State
	}
	return c
}

// identifyWeights returns a short ID of the best or last weights, or "" if the copy lacks them.
func (c *runCopy) identifyWeights(weights string) string {
	header, _ := c.results.Checkpoint(weights)
	return fmt.Sprintf("%.12s", header.ID)
}

// describeOrigin returns the origin of a current result.
func (c *runCopy) describeOrigin(w stored.WorstCase) origin {
	o := origin{Checkpoint: c.identifyWeights(w.Conditions[stored.WeightsKey])}
	for _, a := range w.Attacks {
		o.Records = append(o.Records, a.Record.ShortID())
		o.Time = max(o.Time, a.Record.Time.UnixMilli())
	}
	slices.Sort(o.Records)
	o.Records = slices.Compact(o.Records)
	return o
}

// describeRemoval returns what replaces the origin of an obsolete result, so that an older copy does not restore it.
func (c *runCopy) describeRemoval(key string, o origin) origin {
	removal := origin{Checkpoint: c.identifyWeights(parseKey(key).checkpoint())}
	if c.isBehind {
		removal.Checkpoint = o.Checkpoint
	}
	for _, id := range o.Records {
		if c.states[id] == result.Withdrawn {
			removal.Withdrawn = append(removal.Withdrawn, id)
		}
	}
	return removal
}

// mayReplace reports whether a current result of this copy takes precedence over the one with its key on the server.
func (c *runCopy) mayReplace(remote *remoteResult, own origin) bool {
	o := remote.origin
	if slices.ContainsFunc(own.Records, func(id string) bool { return slices.Contains(o.Withdrawn, id) }) {
		return false
	}
	if o.Checkpoint != own.Checkpoint {
		return !c.isBehind
	}
	return own.Time >= o.Time || c.hasReplacedRecords(o)
}

// isObsolete reports whether this copy shows that a result on the server, which is not among its current ones, no
// longer counts.
func (c *runCopy) isObsolete(key string, remote *remoteResult) bool {
	o := remote.origin
	if len(o.Records) == 0 {
		return c.isObsoleteByKey(parseKey(key), remote.sent)
	}
	if slices.ContainsFunc(o.Records, func(id string) bool { return c.states[id] == result.Withdrawn }) {
		return true
	}
	if weights := c.identifyWeights(parseKey(key).checkpoint()); weights != "" && weights != o.Checkpoint {
		return !c.isBehind
	}
	return c.hasReplacedRecords(o)
}

// hasReplacedRecords reports whether one of the records no longer counts, or this copy has them all, so that its own
// results take them into account.
func (c *runCopy) hasReplacedRecords(o origin) bool {
	hasAll := true
	for _, id := range o.Records {
		state, ok := c.states[id]
		if ok && state != result.Current {
			return true
		}
		hasAll = hasAll && ok
	}
	return hasAll
}

// isObsoleteByKey is isObsolete for a result without an origin, which was sent at the given time.
func (c *runCopy) isObsoleteByKey(key keyParts, sent int64) bool {
	if sent < c.trained[key.checkpoint()] {
		return true
	}

	for _, record := range c.results.Records {
		isRemoved := record.State == result.Withdrawn || record.State == result.Superseded
		hasNewKey := record.State == result.Current && key.digest == ""
		if !isRemoved && !hasNewKey {
			continue
		}
		attacks, _ := stored.ListAttacks(record) // those of an invalid record were never sent
		for _, a := range attacks {
			one := stored.WorstCase{Conditions: a.Conditions, Attacks: []stored.Attack{a}}
			if key.includes(parseKey(c.namer().formatKey(one, nameAttack(a))), one.DescribeBall()) {
				return true
			}
		}
	}
	return false
}
