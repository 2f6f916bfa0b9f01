package worker

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
	"mp/worker/packs"
)

// FetchStored downloads a worker's dataset from an object store, or from workers and coordinators
// that already have it. It returns the cache directory, which is not evicted until release is
// called. c needs only Coordinators, and Token or Trust.
func FetchStored(ctx context.Context, c ClusterConfig, fetch packs.Config) (folder string, release func(), err error) {
	leader, err := client.NewClient(client.ClientConfig{Addresses: c.Coordinators, Token: c.Token, Dial: c.dialerFor(trust.Coordinator), Logger: c.Logger})
	if err != nil {
		return "", nil, fmt.Errorf("fetch images: %w: %w", job.ErrConfig, err)
	}
	defer leader.Close()
	fetch.Logger = c.Logger
	fetch.Peers = c.packPeers(leader, &peerServer{token: c.Token, peerKey: func() string { return "" }})
	return packs.Fetch(ctx, fetch)
}

// packPeers returns a function that lists the coordinators and the other workers as sources of
// packs. self is this worker's gRPC server, which supplies its own address and the credentials for
// calls.
func (c ClusterConfig) packPeers(leader *client.Client, self *peerServer) func(context.Context) ([]packs.Peer, error) {
	peer := func(address string, role trust.Role) packs.Peer {
		return packs.Peer{Address: address, Connect: func(address string) (*grpc.ClientConn, error) {
			return grpc.NewClient("passthrough:///"+address,
				grpc.WithTransportCredentials(insecure.NewCredentials()), // The dialer adds TLS.
				grpc.WithContextDialer(c.dialerFor(role)), grpc.WithStreamInterceptor(self.attachCredentials),
				grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(mppb.MaxMessageBytes)),
				grpc.WithInitialWindowSize(mppb.WindowBytes), grpc.WithInitialConnWindowSize(mppb.WindowBytes))
		}}
	}
	return func(ctx context.Context) (peers []packs.Peer, err error) {
		var workers *mppb.WorkersReply
		var status *mppb.ClusterStatus
		err = client.CallLeader(ctx, leader, func(ctx context.Context, cluster mppb.ClusterClient) (err error) {
			if workers, err = cluster.Workers(ctx, &mppb.WorkersRequest{}); err == nil {
				status, _ = cluster.Status(ctx, &mppb.StatusRequest{}) // Optional: it only adds coordinators.
			}
			return err
		})
		// Coordinators come first, because serving from them slows down no training step.
		coordinators := slices.Concat(c.Coordinators, status.GetNodes())
		slices.Sort(coordinators)
		for _, address := range slices.Compact(coordinators) {
			peers = append(peers, peer(address, trust.Coordinator))
		}
		// Each worker starts with its successor, which spreads the requests.
		all := workers.GetWorkers()
		first := 0
		for i, w := range all {
			if w.Address == self.address {
				first = i
			}
		}
		for _, w := range slices.Concat(all[first:], all[:first]) {
			if w.Address != self.address {
				peers = append(peers, peer(w.Address, trust.Worker))
			}
		}
		return peers, err
	}
}

// dropCorruptDataset closes the job and reports a fault if err is corruption of a pack that can be
// downloaded again. It reports whether it did so. The corrupt batch was never used, so the job
// recovers as it does from a lost worker.
func (e *engine) dropCorruptDataset(a assignment, err error) bool {
	// The library downloads and caches datasets. The lease is the loaded job's hold on one of them.
	if e.lease == nil || !e.library.CanReplace(err) {
		return false
	}
	e.closeJob()
	e.reportFault(a, errors.New("its copy of the dataset is damaged, and it is getting another"))
	return true
}
