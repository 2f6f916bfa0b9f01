package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"mp/checkpoint"
	"mp/checkpoint/s3"
	"mp/internal/transfer"
	"mp/job"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// InStore says whether --resume names a run's copies instead of a directory.
func InStore(where string) bool { return strings.Contains(where, "://") }

// OpenStore opens what --checkpoints names.
func OpenStore(environment func(name string) (string, bool), where string) (checkpoint.Store, error) {
	rest, remote := strings.CutPrefix(where, "s3://")
	if !remote {
		if InStore(where) {
			return nil, fmt.Errorf("%w: invalid checkpoint destination %q: expected s3://BUCKET/PREFIX or a directory", job.ErrConfig, where)
		}
		return checkpoint.NewFolder(where), nil
	}
	var c s3.Config
	c.Bucket, c.Prefix, _ = strings.Cut(rest, "/")
	if err := c.Configure(func(name string) string { value, _ := environment(name); return value }); err != nil {
		return nil, fmt.Errorf("%s: %w", where, err)
	}
	s, err := s3.New(c)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", where, err)
	}
	return s, nil
}

// Copying is how checkpoints are copied away.
type Copying struct {
	to      *checkpoint.Copies // nil: they are not
	where   string             // for people
	Last    time.Duration      // how long the end of the process may wait for the last copy
	Trouble func(text string)  // told when it begins to fail; nil: the log is
}

func NewCopying(environment func(name string) (string, bool), where string) (Copying, error) {
	if where == "" {
		return Copying{}, nil
	}
	s, err := OpenStore(environment, where)
	if err != nil {
		return Copying{}, err
	}
	return Copying{to: checkpoint.NewCopies(s), where: where}, nil
}

// copyEvery is the time between two looks for new checkpoints that nobody told of, or that could not be copied.
const copyEvery = time.Second

// copyCheckpoints lets the copies follow what this node has of runs, while it leads, until ctx ends. It returns why the last ones are
// missing, where somebody waits for them.
func (h *Server) copyCheckpoints(ctx context.Context, c Config) error {
	settled, failing := map[string]bool{}, false
	err := h.saved.Follow(ctx, c.Copies.Last, func(ctx context.Context) error {
		err := h.copyOnce(ctx, c, settled)
		switch {
		case ctx.Err() != nil && errors.Is(err, ctx.Err()):
		case err != nil && !failing:
			text := fmt.Sprintf("cannot copy checkpoints to %s; retrying: %v", c.Copies.where, err)
			if c.Copies.Trouble != nil {
				c.Copies.Trouble(text)
			} else {
				c.Log.Warn(text)
			}
		case err == nil && failing:
			c.Log.Info("checkpoint copying resumed", "to", c.Copies.where)
		}
		failing = err != nil
		return err
	})
	if err != nil { // the run is whole here: whatever the reason, it is no bad input
		return fmt.Errorf("the latest checkpoints were not copied to %s; they are in %s: %v", c.Copies.where, c.Coordinator.RunsDir, err)
	}
	return nil
}

// checkpointNews holds something when checkpoints have come that may not be copied.
type checkpointNews chan struct{}

// tell never blocks.
func (n checkpointNews) tell() {
	select {
	case n <- struct{}{}:
	default: // it is known already
	}
}

// Follow looks at the start, at news and every copyEvery until ctx ends, and then until a look succeeds, for as long as last; one that makes progress may take longer. It returns the
// error of the last look after that.
func (n checkpointNews) Follow(ctx context.Context, last time.Duration, look func(context.Context) error) error {
	tick := time.NewTicker(copyEvery)
	defer tick.Stop()
	for ctx.Err() == nil {
		look(ctx)
		select {
		case <-n:
		case <-tick.C:
		case <-ctx.Done():
		}
	}
	if last <= 0 {
		return nil
	}
	ctx, cancel := transfer.WithIdleTimeout(context.WithoutCancel(ctx), last)
	defer cancel()
	for began := time.Now(); ; {
		err := look(ctx)
		if err == nil || errors.Is(err, fs.ErrPermission) || time.Since(began) > last {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return err
		}
	}
}

// copyOnce copies what is new. Settled holds the jobs that have ended and are copied.
func (h *Server) copyOnce(ctx context.Context, c Config, settled map[string]bool) error {
	if !h.Coordinator.Leads() {
		return nil
	}
	var all []error
	for _, j := range h.Coordinator.Jobs() {
		if settled[j.Id] || j.Directory == "" || !filepath.IsLocal(j.Directory) {
			continue
		}
		ended := !client.Active(j.State) // before what it says of its checkpoints is read
		_, err := c.Copies.to.Follow(ctx, filepath.Join(c.Coordinator.RunsDir, j.Directory), keptBy(j))
		all = append(all, err)
		settled[j.Id] = err == nil && ended
	}
	return errors.Join(all...)
}

// keptBy is how many checkpoints a job keeps.
func keptBy(j *mppb.Job) int { return max(1, NewJobInfo(j).Parsed.KeepCheckpoints) }
