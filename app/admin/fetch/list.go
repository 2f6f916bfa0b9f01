package fetch

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/protocol/client"
	"mp/protocol/mppb"
)

// leaderSearchTime is how long listFiles looks for the leader before it accepts another coordinator.
const leaderSearchTime = 3 * time.Second

// listFiles returns the path, size and checksum of each file of the job. It prefers the leader, because a
// partitioned coordinator cannot distinguish its partition from a lost quorum, and serves its stale state.
func (d download) listFiles(ctx context.Context) (list *mppb.FileList, err error) {
	ctx, cancel := context.WithTimeout(ctx, d.Cluster.Wait)
	defer cancel()
	name := &mppb.JobName{Id: d.Job}
	searchEnd := time.Now().Add(min(leaderSearchTime, d.Cluster.Wait/2))

	isLeader := false
	err = client.CallLeader(ctx, d.leader, func(ctx context.Context, c mppb.ClusterClient) error {
		_, err := c.Show(ctx, name) // only the leader answers
		isLeader = status.Code(err) != codes.Unavailable
		needsLeader := d.OnNoLeader == nil || time.Now().Before(searchEnd)
		if needsLeader && !isLeader {
			return err
		}
		list, err = c.ListFiles(ctx, name)
		return err
	})
	if err == nil && !isLeader {
		d.OnNoLeader()
	}
	return list, err
}
