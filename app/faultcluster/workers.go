package faultcluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"mp/internal/ctxtime"
	"mp/internal/process"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// deviceArgs returns the flags that select a worker's device.
func (f *Cluster) deviceArgs(number int) []string {
	if len(f.GPUs) == 0 {
		return []string{"--cpu", "--slot", strconv.Itoa(number)}
	}
	return []string{"--gpu", f.GPUs[(number-1)%len(f.GPUs)]}
}

// WaitUntilWorkersJoin waits until the leader knows all workers that were started. It needs no job, and fails if one exits.
func (f *Cluster) WaitUntilWorkersJoin(ctx context.Context) error {
	for {
		if err := f.DescribeExits(); err != nil {
			return err
		}
		var reply *mppb.WorkersReply
		err := client.CallLeader(ctx, f.Client, func(ctx context.Context, c mppb.ClusterClient) (err error) {
			reply, err = c.Workers(ctx, &mppb.WorkersRequest{})
			return err
		})
		if err != nil {
			return fmt.Errorf("list the workers: %w", err)
		}
		if len(reply.GetWorkers()) >= len(f.Workers) {
			return nil
		}
		if err := ctxtime.Sleep(ctx, 5*PollInterval); err != nil {
			return err
		}
	}
}

// DescribeExits returns an error with the last log line of each worker that has exited, or nil if all are running.
func (f *Cluster) DescribeExits() error {
	var exits []error
	for _, name := range slices.Sorted(maps.Keys(f.Workers)) {
		if p := f.Workers[name]; p.HasExited() {
			exits = append(exits, fmt.Errorf("%s exited (%s): %s", name, p.Cause, process.LastLine(p.Log, name)))
		}
	}
	return errors.Join(exits...)
}
