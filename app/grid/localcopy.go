package grid

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"mp/internal/rundir"
	"mp/internal/transfer"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/metrics"
)

// copyIdleTimeout limits a copy that makes no progress.
const copyIdleTimeout = time.Minute

// copyFinishedRun uploads the files of the run in dir that the store lacks.
func copyFinishedRun(ctx context.Context, store checkpoint.Store, dir string) error {
	lock, err := checkpoint.LockShared(dir) // a command that resumes the run also copies it
	if err != nil {
		return err
	}
	defer lock.Close()
	spec, err := run.Spec(dir)
	if err != nil {
		return err
	}
	last, err := checkpoint.ReadHeader(os.DirFS(dir), checkpoint.WeightsLast)
	if err != nil {
		return err
	}

	ctx, cancel := transfer.WithIdleTimeout(ctx, copyIdleTimeout)
	defer cancel()
	if last.IsSlimmed { // a complete copy keeps its optimizer state
		name := filepath.Base(dir)
		copied, _, err := checkpoint.NewCopies(store).ReadProgress(ctx, name, "")
		if err != nil {
			return err
		}
		if copied.Latest == last.Meta.Step {
			store = readOnlyFolder{Store: store, folder: path.Join(name, rundir.CheckpointsFolder)}
		}
	}

	copies := checkpoint.NewCopies(store)
	copies.CheckOverwrite = protectOtherWeights
	if _, err = copies.Sync(ctx, dir, max(1, spec.KeepCheckpoints)); err == nil {
		err = copies.SyncRest(ctx, dir)
	}
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// protectOtherWeights implements checkpoint.Copies.CheckOverwrite. A finished run replaces only its own earlier checkpoints.
func protectOtherWeights(_ context.Context, dir string, _ checkpoint.Meta, digest string) error {
	tail := metrics.Tail{Dir: dir}
	for e := range tail.Events() {
		state := e.State
		if e.Start != nil {
			state = e.Start.From
		}
		if state != nil && state.SHA256 == digest {
			return nil
		}
	}
	return fmt.Errorf("the folder %s there %w: move it away or use another --checkpoints", filepath.Base(dir), checkpoint.ErrOtherRun)
}

// readOnlyFolder is a Store that ignores changes within one folder.
type readOnlyFolder struct {
	checkpoint.Store
	folder string
}

func (s readOnlyFolder) Put(ctx context.Context, key string, from io.Reader, size int64) error {
	if strings.HasPrefix(key, s.folder+"/") {
		return nil
	}
	return s.Store.Put(ctx, key, from, size)
}

func (s readOnlyFolder) Remove(ctx context.Context, key string) error {
	if strings.HasPrefix(key, s.folder+"/") {
		return nil
	}
	return s.Store.Remove(ctx, key)
}
