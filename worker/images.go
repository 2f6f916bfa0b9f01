package worker

import (
	"context"
	"fmt"
	"log/slog"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"mp/job"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/worker/packs"
)

// FetchImages takes a cluster's images for a worker that has none yet, by packs.Fetch with the cluster's members as peers. Of the configuration it
// needs Coordinators, and Token or Trust.
func FetchImages(ctx context.Context, c ClusterConfig, fetch packs.Config) (folder string, release func(), err error) {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	leader, err := client.NewClient(client.ClientConfig{Addresses: c.Coordinators, Token: c.Token, Dial: c.towards(trust.Coordinator), Logger: c.Logger})
	if err != nil {
		return "", nil, fmt.Errorf("fetch images: %w: %w", job.ErrConfig, err)
	}
	defer leader.Close()
	introduce := func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		if c.Token != "" {
			ctx = metadata.AppendToOutgoingContext(ctx, client.TokenKey, c.Token)
		}
		return streamer(ctx, desc, cc, method, opts...)
	}
	peer := func(address string, role trust.Role) packs.Peer {
		return packs.Peer{Address: address, Connect: func(address string) (*grpc.ClientConn, error) {
			return grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()), // TLS is a matter of who dials
				grpc.WithContextDialer(c.towards(role)), grpc.WithStreamInterceptor(introduce),
				grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(mppb.MaxMessageBytes)), grpc.WithInitialWindowSize(mppb.WindowBytes), grpc.WithInitialConnWindowSize(mppb.WindowBytes))
		}}
	}
	fetch.Logger = c.Logger
	fetch.Peers = func(ctx context.Context) (peers []packs.Peer, err error) {
		var all *mppb.WorkersReply
		err = client.AskLeader(ctx, leader, func(ctx context.Context, cluster mppb.ClusterClient) (err error) {
			all, err = cluster.Workers(ctx, &mppb.WorkersRequest{})
			return err
		})
		for _, address := range c.Coordinators { // first: no step waits for them
			peers = append(peers, peer(address, trust.Coordinator))
		}
		for _, w := range all.GetWorkers() {
			peers = append(peers, peer(w.Address, trust.Worker))
		}
		return peers, err
	}
	return packs.Fetch(ctx, fetch)
}
