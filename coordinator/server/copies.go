package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"mp/internal/checkpoint"
	"mp/internal/checkpoint/s3"
	"mp/internal/job"
	"mp/internal/protocol/client"
	"mp/internal/protocol/mppb"
	"mp/internal/transfer"
)

// IsStoreURL reports whether a location, as in --resume, is the URL of an object store rather than a
// directory.
func IsStoreURL(location string) bool { return strings.Contains(location, "://") }

// OpenStore opens the destination given by --checkpoints: an s3:// URL or a directory. environment
// looks up the variables that configure S3.
func OpenStore(environment func(name string) (string, bool), location string) (checkpoint.Store, error) {
	rest, remote := strings.CutPrefix(location, "s3://")
	if !remote {
		if IsStoreURL(location) {
			return nil, fmt.Errorf("%w: invalid checkpoint destination %q: expected s3://BUCKET/PREFIX or a directory",
				job.ErrConfig, location)
		}
		return checkpoint.NewFolder(location), nil
	}
	var c s3.Config
	c.Bucket, c.Prefix, _ = strings.Cut(rest, "/")
	if err := c.Configure(func(name string) string { value, _ := environment(name); return value }); err != nil {
		return nil, fmt.Errorf("%s: %w", location, err)
	}
	s, err := s3.New(c)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", location, err)
	}
	return s, nil
}

// CopyConfig configures the copying of checkpoints to a second location.
type CopyConfig struct {
	to           *checkpoint.Copies // nil disables copying
	destination  string             // for messages
	FinalTimeout time.Duration      // how long shutdown may wait for the final copy
	OnError      func(text string)  // called when copying starts to fail; nil logs a warning instead
}

// NewCopyConfig opens the destination of checkpoint copies. An empty destination disables copying.
func NewCopyConfig(environment func(name string) (string, bool), location string) (CopyConfig, error) {
	if location == "" {
		return CopyConfig{}, nil
	}
	s, err := OpenStore(environment, location)
	if err != nil {
		return CopyConfig{}, err
	}
	return CopyConfig{to: checkpoint.NewCopies(s), destination: location}, nil
}

// copyInterval is the time between polls, which find checkpoints that no event announced and retry
// failed copies.
const copyInterval = time.Second

// copyCheckpoints copies new checkpoints while this node is the leader, until ctx is done. It
// returns an error if shutdown waited for the final copy and that failed.
func (srv *Server) copyCheckpoints(ctx context.Context, c Config) error {
	done, failing := map[string]bool{}, false
	err := srv.checkpointSaved.Follow(ctx, c.Copies.FinalTimeout, func(ctx context.Context) error {
		err := srv.copyOnce(ctx, c, done)
		canceled := ctx.Err() != nil && errors.Is(err, ctx.Err())
		switch {
		case err != nil && !canceled && !failing:
			text := fmt.Sprintf("cannot copy checkpoints to %s; retrying: %v", c.Copies.destination, err)
			if c.Copies.OnError != nil {
				c.Copies.OnError(text)
			} else {
				c.Log.Warn(text)
			}
		case err == nil && failing:
			c.Log.Info("checkpoint copying resumed", "to", c.Copies.destination)
		}
		failing = err != nil
		return err
	})
	if err != nil { // not wrapped: the local run is complete, so this must not count as bad input
		return fmt.Errorf("the latest checkpoints were not copied to %s; they are in %s: %v",
			c.Copies.destination, c.Coordinator.RunsDir, err)
	}
	return nil
}

// checkpointSignal is signalled when there may be checkpoints to copy.
type checkpointSignal chan struct{}

// notify signals new checkpoints. It never blocks.
func (n checkpointSignal) notify() {
	select {
	case n <- struct{}{}:
	default: // already signalled
	}
}

// Follow calls fn at the start, on each signal and every copyInterval, until ctx is done. It then
// retries fn until it succeeds or finalTimeout has passed, and returns the last error. A call that
// makes progress may exceed the timeout.
func (n checkpointSignal) Follow(ctx context.Context, finalTimeout time.Duration, fn func(context.Context) error) error {
	tick := time.NewTicker(copyInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		fn(ctx)
		select {
		case <-n:
		case <-tick.C:
		case <-ctx.Done():
		}
	}
	if finalTimeout <= 0 {
		return nil
	}
	ctx, cancel := transfer.WithIdleTimeout(context.WithoutCancel(ctx), finalTimeout)
	defer cancel()
	for start := time.Now(); ; {
		err := fn(ctx)
		if err == nil || errors.Is(err, fs.ErrPermission) || time.Since(start) > finalTimeout {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return err
		}
	}
}

// copyOnce copies the new checkpoints of all jobs. done holds the finished jobs that are fully
// copied.
func (srv *Server) copyOnce(ctx context.Context, c Config, done map[string]bool) error {
	if !srv.Coordinator.IsLeader() {
		return nil
	}
	var all []error
	for _, j := range srv.Coordinator.Jobs() {
		if done[j.Id] || j.Directory == "" || !filepath.IsLocal(j.Directory) {
			continue
		}
		ended := !client.IsActive(j.State) // read before the checkpoints are listed
		_, err := c.Copies.to.Sync(ctx, filepath.Join(c.Coordinator.RunsDir, j.Directory), checkpointsToKeep(j))
		all = append(all, err)
		done[j.Id] = err == nil && ended
	}
	return errors.Join(all...)
}

// checkpointsToKeep returns how many checkpoints a job keeps. NewJobInfo decodes the job's options.
func checkpointsToKeep(j *mppb.Job) int { return max(1, NewJobInfo(j).Parsed.KeepCheckpoints) }
