package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"mp/internal/ctxtime"
	"mp/internal/port"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

const (
	jobID        = "job-1" // the cluster is new
	pollInterval = 100 * time.Millisecond
)

// cluster is a coordinator with two workers.
type cluster struct {
	*session
	devices     devices
	address     string
	reservation io.Closer // of the address
	client      *client.Client
	coordinator *child
	workers     [2]*child
}

func newCluster(s *session, d devices) (*cluster, error) {
	address, reservation, err := port.Reserve()
	if err != nil {
		return nil, err
	}
	c, err := client.NewClient(client.ClientConfig{Addresses: []string{address}, FailAfter: 10 * time.Second})
	if err != nil {
		return nil, errors.Join(err, reservation.Close())
	}
	return &cluster{session: s, devices: d, address: address, reservation: reservation, client: c}, nil
}

func (c *cluster) close() {
	c.client.Close()
	c.reservation.Close()
}

func (c *cluster) start() (err error) {
	// On one core or one GPU the second worker gains nothing, and would be put on standby.
	c.export("MP_COORDINATOR="+c.address, "MP_STANDBY_AFTER=0")
	line := "mp coordinator --listen $MP_COORDINATOR --runs cluster --expect-workers 2"
	if c.coordinator, err = c.startServer(line); err != nil {
		return err
	}
	for i, name := range []string{"first", "second"} {
		if err := c.startWorker(name, i); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) startWorker(name string, i int) (err error) {
	c.workers[i], err = c.startServer(c.devices.workerCommand(name, i))
	return err
}

// stop ends the workers before the coordinator, which must release them.
func (c *cluster) stop(ctx context.Context) error {
	c.screen.printCommand(fmt.Sprintf("kill %d %d %d; unset MP_COORDINATOR", c.workers[0].Pid, c.workers[1].Pid, c.coordinator.Pid))
	c.stopAll()
	c.unset("MP_COORDINATOR")
	return ctx.Err()
}

func (c *cluster) showJob(ctx context.Context) (*mppb.JobDetail, error) {
	return client.ShowJob(ctx, c.client, jobID)
}

// replaceWorker kills the second worker while both train, and starts another once the job has recovered.
func (c *cluster) replaceWorker(ctx context.Context) error {
	if err := c.awaitJob(ctx, isInMidTraining); err != nil {
		return err
	}

	victim := c.workers[1]
	c.workers[1] = nil
	if err := c.runAll(ctx, command{line: fmt.Sprintf("kill -9 %d", victim.Pid)}); err != nil {
		return err
	}
	if err := c.awaitJob(ctx, hasRecovered); err != nil {
		return err
	}

	// mp watch prints the recovery first.
	if err := ctxtime.Sleep(ctx, time.Second); err != nil {
		return err
	}
	return c.startWorker("third", 1)
}

func isInMidTraining(d *mppb.JobDetail) bool {
	job := d.GetJob()
	return job.GetWorkers() == 2 && job.GetUpdate() > job.GetUpdates()/4
}

func hasRecovered(d *mppb.JobDetail) bool {
	return slices.ContainsFunc(d.GetEvents(), func(e *mppb.Event) bool { return e.GetRecoverSeconds() > 0 })
}

// awaitJob waits until the job reaches a state. It fails if the job or a process of the cluster ends first.
func (c *cluster) awaitJob(ctx context.Context, isReached func(*mppb.JobDetail) bool) error {
	for {
		for _, server := range []*child{c.coordinator, c.workers[0], c.workers[1]} {
			if server != nil && server.hasExited() {
				return server.describeExit()
			}
		}

		detail, err := c.showJob(ctx)
		if err != nil {
			return err
		}
		job := detail.GetJob()
		switch {
		case isReached(detail):
			return nil
		case job.GetState() == mppb.Job_DONE:
			return errors.New("the job ended before a worker could be killed: make it longer with EPOCHS=N")
		case !client.IsActive(job.GetState()):
			return fmt.Errorf("the job is %s: %s", client.FormatState(job), job.GetReason())
		}

		if err := ctxtime.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}
