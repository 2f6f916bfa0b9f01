package client

import (
	"cmp"
	"context"
	"slices"
	"time"

	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// Target holds the settings with which a command connects to a cluster.
type Target struct {
	Coordinator string        // comma-separated HOST:PORT; one reachable coordinator is enough
	Trust       Credentials   // the token and TLS flags
	Wait        time.Duration // timeout of each call, including the wait for a leader
	Version     string        // of mp
	Shared      *Client       // if set, ClientAs returns it, which saves a command with many requests their connections
}

// Ask connects and runs call against the leader. It retries across leader changes for at most
// t.Wait.
func (t Target) Ask(ctx context.Context, call func(context.Context, mppb.ClusterClient) error) error {
	return t.AskAs(ctx, "", call)
}

// AskAs is like Ask, but authenticates with the given role. An empty role means client or viewer.
func (t Target) AskAs(ctx context.Context, role trust.Role, call func(context.Context, mppb.ClusterClient) error) error {
	roles := []trust.Role{role}
	if role == "" {
		roles = []trust.Role{trust.Client, trust.Viewer}
	}
	leader, err := t.ClientAs(ctx, roles...)
	if err != nil {
		return err
	}
	defer leader.Close()
	ctx, cancel := context.WithTimeout(ctx, t.Wait)
	defer cancel()
	return CallLeader(ctx, leader, call)
}

// Jobs lists all jobs of the cluster in the order of their submission. Wait applies to each page.
func (t Target) Jobs(ctx context.Context, leader *Client) (all []*mppb.Job, err error) {
	for page, first := uint64(0), true; err == nil && (first || page != 0); first = false {
		ctx, cancel := context.WithTimeout(ctx, t.Wait)
		err = CallLeader(ctx, leader, func(ctx context.Context, c mppb.ClusterClient) error {
			reply, err := c.Jobs(ctx, &mppb.JobsRequest{Page: page})
			if err == nil {
				all, page = append(all, reply.Jobs...), reply.NextPage
			}
			return err
		})
		cancel()
	}
	slices.SortStableFunc(all, func(a, b *mppb.Job) int { return cmp.Or(len(a.Id)-len(b.Id), cmp.Compare(a.Id, b.Id)) })
	return slices.CompactFunc(all, func(a, b *mppb.Job) bool { return a.Id == b.Id }), err // one may have been archived between two pages
}

// Client returns a client with the role client or viewer. The caller must close it.
func (t Target) Client(ctx context.Context) (*Client, error) {
	return t.ClientAs(ctx, trust.Client, trust.Viewer)
}

// ClientAs returns a client that authenticates with one of the given roles. The caller must close
// it.
func (t Target) ClientAs(ctx context.Context, roles ...trust.Role) (*Client, error) {
	if t.Shared != nil {
		t.Shared.borrowers.Add(1)
		return t.Shared, nil
	}
	identity, err := t.Identity(ctx, roles...)
	if err != nil {
		return nil, err
	}
	return t.ClientOf(identity)
}

// Identity returns this process's credentials for the cluster, in one of the accepted roles; nil when the cluster uses no TLS.
// With a join token, it requests a certificate from a coordinator, for at most t.Wait.
func (t Target) Identity(ctx context.Context, roles ...trust.Role) (*trust.Identity, error) {
	all, err := ParseAddresses(t.Coordinator)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, t.Wait)
	defer cancel()
	return t.Trust.Identity(ctx, HostName(), all, nil, nil, roles...)
}

// ClientOf returns a client that authenticates with identity, which is nil without TLS. The caller
// must close it.
func (t Target) ClientOf(identity *trust.Identity) (*Client, error) {
	config, err := t.ConfigOf(identity)
	if err != nil {
		return nil, err
	}
	return NewClient(config)
}

// ConfigOf returns the configuration of ClientOf. Its Dial reaches every coordinator through any of t.Coordinator.
func (t Target) ConfigOf(identity *trust.Identity) (ClientConfig, error) {
	all, err := ParseAddresses(t.Coordinator)
	if err != nil {
		return ClientConfig{}, err
	}
	config := ClientConfig{Addresses: all, Version: t.Version, Token: t.Trust.RPCToken(identity), Dial: Dialer(identity, trust.Coordinator)}
	config.Dial = relayDialer{direct: config.withDefaults(), identity: identity}.dial
	return config, nil
}
