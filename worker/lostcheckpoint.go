package worker

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/internal/ctxtime"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// lostCheckpointDelay gives the coordinator time to discard a lost checkpoint before the view is replaced.
const lostCheckpointDelay = time.Second

// fetchViewCheckpoint downloads the checkpoint from which the view starts. If the coordinators no longer
// have it, it waits for the next view, which names the previous checkpoint.
func (v *viewRun) fetchViewCheckpoint(ctx context.Context) (path string, err error) {
	path, err = v.checkpoints.fetch(ctx, v.view, v.view.Checkpoint)
	if !client.IsLost(err) && status.Code(err) != codes.NotFound {
		return path, err
	}
	if ctxtime.Sleep(ctx, lostCheckpointDelay) == nil {
		v.sendFault(&mppb.Fault{View: v.view.Number, Kind: "disk", Text: client.TranslateError(err).Error()})
	}
	<-ctx.Done() // The other members would blame this one for leaving the group.
	return "", ctx.Err()
}
