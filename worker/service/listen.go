package service

import (
	"context"
	"net"
	"slices"

	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/worker"
)

// ChooseAddress returns an address with port 0 on the interface through which other workers can
// reach this one.
func ChooseAddress(ctx context.Context, c worker.ClusterConfig) string {
	return localAddressFor(routedCoordinators(ctx, c))
}

// routedCoordinators returns the coordinator addresses whose route selects the worker's interface.
// If the worker reaches the cluster through loopback, the addresses that the coordinators advertise
// to other machines come first. A worker without credentials stays on loopback.
func routedCoordinators(ctx context.Context, c worker.ClusterConfig) []string {
	hasCredentials := c.Trust != nil || c.Token != ""
	if client.IsRemote(localAddressFor(c.Coordinators)) || !hasCredentials {
		return c.Coordinators
	}
	dial := client.Dialer(c.Trust, trust.Coordinator)
	leader, err := client.NewClient(client.ClientConfig{Addresses: c.Coordinators, Token: c.Token, Dial: dial})
	if err != nil {
		return c.Coordinators
	}
	defer leader.Close()
	ctx, cancel := context.WithTimeout(ctx, client.ShortTimeout)
	defer cancel()
	var nodes []string
	// On an error the worker stays on loopback, and the leader rejects any join that this would
	// break.
	_ = client.CallLeader(ctx, leader, func(ctx context.Context, cluster mppb.ClusterClient) error {
		// Own makes the coordinator reply itself, even if it is not the leader. Nodes are the
		// coordinators' addresses.
		s, err := cluster.Status(ctx, &mppb.StatusRequest{Own: true})
		nodes = slices.DeleteFunc(s.GetNodes(), func(a string) bool { return !client.IsRemote(a) })
		return err
	})
	return append(nodes, c.Coordinators...)
}

// localAddressFor returns an address with port 0 on the interface that routes to the first routable
// coordinator. Dialing UDP only looks up the route and sends nothing.
func localAddressFor(coordinators []string) string {
	for _, a := range coordinators {
		c, err := net.Dial("udp", a)
		if err != nil {
			continue
		}
		host, _, err := net.SplitHostPort(c.LocalAddr().String())
		c.Close()
		if err == nil {
			return net.JoinHostPort(host, "0")
		}
	}
	return "127.0.0.1:0"
}
