package rpc

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/allreduce"
)

// A subring is a group of some members of another. It has its own connections and heartbeats, and
// uses the same listener, dialer and credentials.

// FormSubring implements allreduce.Splitter.
func (g *group) FormSubring(ctx context.Context, name string, ranks []int) (allreduce.Streamer, error) {
	sub, err := g.formSubring(ctx, name, ranks)
	if err != nil {
		return nil, err
	}
	return sub, nil
}

func (g *group) formSubring(ctx context.Context, name string, ranks []int) (*group, error) {
	c := g.Config
	c.Rank = slices.Index(ranks, g.Rank())
	c.Members = nil
	for _, rank := range ranks {
		c.Members = append(c.Members, g.Members[rank])
	}
	if err := c.Validate(); err != nil {
		return nil, err
	}
	sub := newGroup(c)
	sub.name = name
	err := g.addSubring(sub)
	if err == nil && sub.Size() > 1 {
		err = sub.join(ctx)
	}
	if err != nil {
		sub.Close()
		return nil, fmt.Errorf("form %s: %w", name, err)
	}
	return sub, nil
}

// addSubring lets sub accept streams, and closes it once g is broken.
func (g *group) addSubring(sub *group) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err != nil {
		return g.err
	}
	if sub.name == "" || g.subrings[sub.name] != nil {
		return fmt.Errorf("%w: the name %q is in use", ErrConfig, sub.name)
	}
	g.subrings[sub.name] = sub
	close(g.subringAdded)
	g.subringAdded = make(chan struct{})
	g.wg.Go(func() {
		<-g.done
		sub.Close()
	})
	return nil
}

// waitForSubring blocks until this member has started to form the named subring.
func (g *group) waitForSubring(ctx context.Context, name string) (*group, error) {
	for {
		g.mu.Lock()
		sub := g.subrings[name]
		added := g.subringAdded
		g.mu.Unlock()
		isClosed := sub != nil && sub.isBroken()
		if g.isBroken() || isClosed {
			return nil, status.Errorf(codes.Aborted, "the receiver has closed %s", name)
		}
		if sub != nil {
			return sub, nil
		}
		select {
		case <-added:
		case <-g.done:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
