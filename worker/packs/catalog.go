package packs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"mp/data"
)

// listEvery limits the requests for a job whose dataset has not been pushed.
const listEvery = 30 * time.Second

// Catalog finds the datasets that were pushed anywhere in a store by their hashes. It is for one goroutine at a time.
type Catalog struct {
	Store Store
	Name  string // for errors

	listed time.Time
	all    []*Stored
	err    error // of the last listing
	unread error // why that skipped an index, which may be another program's file
}

func (c *Catalog) find(ctx context.Context, want Hashes) (*Stored, error) {
	if time.Since(c.listed) > listEvery {
		if c.all, c.err = c.list(ctx); ctx.Err() == nil {
			c.listed = time.Now()
		}
	}
	for _, s := range c.all {
		matches := true
		for split, hash := range want {
			matches = matches && bytes.Equal(s.index.Packs[split].SHA256, hash)
		}
		if matches {
			return s, nil
		}
	}
	if c.err != nil {
		return nil, fmt.Errorf("no worker or coordinator serves it, and %s cannot be read: %w", c.Name, c.err)
	}
	err := fmt.Errorf("no worker or coordinator serves it, and it is not in %s; upload it with `mp data push`, or submit the job with its dataset", c.Name)
	if c.unread != nil {
		err = fmt.Errorf("%w (%s)", err, c.unread.Error())
	}
	return nil, err
}

func (c *Catalog) list(ctx context.Context) (all []*Stored, err error) {
	keys, err := c.Store.List(ctx, ".")
	c.unread = nil
	for _, key := range keys {
		if dir, name := path.Split(key); name == indexKey {
			if s, failure := openStored(ctx, c.Store, dir); failure == nil {
				all = append(all, s)
			} else if errors.Is(failure, data.ErrData) {
				c.unread = fmt.Errorf("skipped %s: %w", key, failure)
			} else {
				err = failure
			}
		}
	}
	return all, err
}
