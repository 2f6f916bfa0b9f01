package coordinator

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"mp/protocol/mppb"
)

func TestRetentionDeletesOnlyIntermediateCheckpointsOfEndedJobs(t *testing.T) {
	const retention, bestWeights = 20 * time.Second, "checkpoints/best-00000100/model.safetensors"
	for _, situation := range []string{"recent", "archived", "damaged", "default"} {
		t.Run(situation, func(t *testing.T) {
			simulated(t, func(t *testing.T, nw network) {
				c := nw.newCluster(t, 1, func(cfg *Config) {
					if longHeartbeatTimeout(cfg); situation != "default" {
						cfg.Retention = retention
					}
				})
				job, n := c.storeCheckpoints(), c.leader()
				if err := c.uploadCheckpoint(job, "best-00000100", "best", 100, "weights"); err != nil {
					t.Fatal(err)
				}
				time.Sleep(retention) // it counts from the job's end
				c.controlJob(job, mppb.SteerRequest_CANCEL, codes.OK)
				switch situation {
				case "archived":
					c.archiveEndedJobs()
				case "damaged":
					c.damage("truncated", latestWeights, n)
				}
				if time.Sleep(retention / 2); n.readRunFile(olderWeights) == "" {
					t.Error("a checkpoint was deleted early")
				}
				time.Sleep(retention)
				want := situation == "damaged" || situation == "default"
				if kept := n.readRunFile(olderWeights) != ""; kept != want {
					t.Errorf("the older checkpoint is on disk: %t, want %t", kept, want)
				}
				if listed := len(c.show(job).Checkpoints) == 3; listed != want {
					t.Errorf("the older checkpoint is listed: %t, want %t", listed, want)
				}
				if n.readRunFile(latestWeights) == "" || n.readRunFile(bestWeights) == "" {
					t.Error("the latest or the best checkpoint was deleted")
				}
			})
		})
	}
}
