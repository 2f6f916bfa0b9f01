package drill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mp/app/faultcluster"
	"mp/app/launch"
	"mp/coordinator/membership"
	"mp/data"
	"mp/data/pack"
	"mp/internal/ctxtime"
	"mp/internal/fspath"
	"mp/internal/glob"
	"mp/internal/perm"
	"mp/internal/process"
	"mp/internal/rundir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
)

// drillLogDisk fills the disk that holds the only coordinator's raft log.
func drillLogDisk(ctx context.Context, r *drillRun) error {
	startUpdate := r.JobStatus().GetUpdate()
	free, err := r.FillDisk()
	if err != nil {
		return err
	}
	log := r.Nodes[0].Log
	loggedFull := func() bool { return lastDiskFullLine(log) != "" }
	if err := r.WaitFor(ctx, 20*time.Second, "the coordinator to report a full disk", loggedFull); err != nil {
		return errors.Join(err, free())
	}
	r.check(true, "coordinator log", lastDiskFullLine(log), "no space left on device")

	if err := ctxtime.Sleep(ctx, 3*r.FailAfter); err != nil {
		return err
	}
	alive := len(r.RunningWorkers())
	r.check(alive == 2, "workers alive during the fault", fmt.Sprint(alive), "2")

	at := time.Now()
	if err := free(); err != nil {
		return err
	}
	if err := r.WaitForUpdate(ctx, startUpdate+10); err != nil {
		return err
	}
	// Time until the coordinator reports ten updates more than before the fault.
	r.checkWithin("after freeing space: next recorded steps", time.Since(at), 10*time.Second)

	var full time.Duration // how long the raft log was unwritable, according to the events
	_ = r.WaitFor(ctx, 10*time.Second, "the event log to report it", func() bool {
		full = 0
		for _, e := range r.EventsSince(at, func(e *mppb.Event) bool { return e.OutageSeconds > 0 }) {
			full += time.Duration(e.OutageSeconds * float64(time.Second)).Round(time.Millisecond)
		}
		return full > 0
	})
	r.check(full >= 3*r.FailAfter, "full disk duration in the event log", full.String(), "at least "+(3*r.FailAfter).String())
	return nil
}

// lastDiskFullLine returns the last ENOSPC message near the end of a log file, or "".
func lastDiskFullLine(log string) string {
	full := ""
	for _, line := range process.LastLines(log, 50) {
		if strings.Contains(line, "no space left") {
			full = line
		}
	}
	return full
}

// drillCheckpointDisk fills the disk that holds the run directories.
func drillCheckpointDisk(ctx context.Context, r *drillRun) error {
	run := filepath.Join(r.Disks[0], r.JobStatus().GetDirectory())
	newest := func() string {
		path, _, _ := checkpoint.Latest(run)
		return filepath.Base(path)
	}
	if err := r.WaitFor(ctx, 30*time.Second, "a checkpoint", func() bool { return newest() != "." }); err != nil {
		return err
	}

	free, err := r.FillDisk()
	if err != nil {
		return err
	}
	at := time.Now()
	startUpdate := r.JobStatus().GetUpdate()
	if err := r.WaitForUpdate(ctx, startUpdate+3*uint64(r.spec.CheckpointEvery)); err != nil {
		return errors.Join(err, free())
	}
	r.checkWithin("disk full: longest time without a step", r.LongestPause(at), 2*time.Second)

	last, skipped, err := checkpoint.Latest(run)
	r.check(err == nil && len(skipped) == 0, "latest checkpoint during the fault",
		fmt.Sprintf("%s, %d corrupt", filepath.Base(last), len(skipped)), "valid, 0 corrupt")

	if err := free(); err != nil {
		return err
	}
	if err := r.WaitFor(ctx, 30*time.Second, "a newer checkpoint", func() bool { return newest() > filepath.Base(last) }); err != nil {
		return err
	}
	r.check(true, "after freeing space: latest checkpoint", newest(), "newer than "+filepath.Base(last))

	warning := ""
	err = r.WaitFor(ctx, 20*time.Second, "the event log to report it", func() bool {
		warning = firstCheckpointWarning(filepath.Join(run, rundir.EventsFile))
		return warning != ""
	})
	r.check(err == nil && strings.Contains(warning, "free up space"), "the run's event log", warning, "reports the failed save, with advice")
	return nil
}

// firstCheckpointWarning returns the text of the first warning about a checkpoint in an event log.
func firstCheckpointWarning(path string) string {
	for _, e := range readEvents(path) {
		if e.Message != nil && e.Message.Topic == membership.TopicCheckpoint && e.Message.Warning {
			return e.Message.Text
		}
	}
	return ""
}

// drillPartialUpload kills the worker that saves checkpoints in the middle of an upload.
func drillPartialUpload(ctx context.Context, r *drillRun) error {
	const times = 4
	workers := len(r.Workers)

	run := r.RunDirectory(r.Nodes[0])
	hasCheckpoint := func() bool {
		path, _, _ := checkpoint.Latest(run)
		return path != ""
	}
	if err := r.WaitFor(ctx, 30*time.Second, "a checkpoint to roll back to", hasCheckpoint); err != nil {
		return err
	}

	broken := 0
	interrupted := 0
	for i := range times {
		since := time.Now()
		partial := func() bool { // an upload has written a file since this round started
			uploads, _ := glob.In(filepath.Join(run, rundir.CheckpointsFolder), ".arriving-*")
			return slices.ContainsFunc(uploads, func(path string) bool {
				info, err := os.Stat(path)
				return err == nil && info.ModTime().After(since)
			})
		}
		for !partial() && time.Since(since) < 20*time.Second && client.IsActive(r.JobStatus().GetState()) {
			time.Sleep(time.Millisecond) // an upload takes tens of milliseconds
		}
		if !partial() {
			break
		}

		interrupted++
		r.Workers[faultcluster.WorkerName(1+i%workers)].Kill() // rank 0 saves checkpoints
		if _, skipped, err := checkpoint.Latest(run); err != nil || len(skipped) > 0 {
			broken++
			fmt.Fprintf(r.host.Log, "  %v %v\n", err, skipped)
		}

		if _, err := r.StartWorker(1 + i%workers); err != nil {
			return err
		}
		if err := r.WaitForWorkers(ctx, workers); err != nil {
			return err
		}
	}

	r.check(interrupted == times, "kills during a partial checkpoint upload", fmt.Sprint(interrupted), fmt.Sprint(times))
	r.check(broken == 0, "times the latest checkpoint was invalid", fmt.Sprint(broken), "0")
	return nil
}

// drillCorruptPack starts a worker whose training pack has a flipped bit. It must fetch an intact copy and join the job.
func drillCorruptPack(ctx context.Context, r *drillRun) error {
	corruptDir := filepath.Join(r.Dir, "images-2")
	if err := copyPacks(r.Data, corruptDir); err != nil {
		return err
	}
	if err := flipBitInFile(pack.Path(corruptDir, data.Train)); err != nil {
		return err
	}

	if _, err := r.StartWorker(1); err != nil {
		return err
	}
	victim, err := r.StartWorker(2, "--data", corruptDir)
	if err != nil {
		return err
	}
	if err := r.Submit(ctx, r.spec); err != nil {
		return err
	}

	var cause string
	err = r.WaitFor(ctx, time.Minute, victim.Name+" to report its damaged record", func() bool {
		log, _ := os.ReadFile(victim.Log)
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "is damaged: record") {
				_, cause, _ = strings.Cut(strings.TrimSpace(line), "reason=")
				return strings.HasSuffix(line, "\n")
			}
		}
		return false
	})
	if err != nil {
		return err
	}

	r.check(strings.Contains(cause, "checksum"), "root cause", cause, "names pack, record and checksum")
	if err := r.waitMoreUpdates(ctx, 5); err != nil {
		return err
	}
	return r.WaitForWorkers(ctx, 2)
}

// copyPacks copies a dataset's training and validation packs to another directory.
func copyPacks(from, to string) error {
	if err := os.MkdirAll(to, perm.Dir); err != nil {
		return err
	}
	for _, split := range []data.Split{data.Train, data.Val} {
		folders := launch.PackFolders(from)
		i := slices.IndexFunc(folders, func(folder string) bool { return fspath.Exists(pack.Path(folder, split)) })
		if i < 0 {
			return fmt.Errorf("copy packs: no pack of %s in %s", split, from)
		}
		path := pack.Path(folders[i], split)
		if err := copyFile(path, pack.Path(to, split)); err != nil {
			return fmt.Errorf("copy pack %s: %w", path, err)
		}
	}
	return nil
}

func copyFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.Create(to)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}

// flipBitInFile flips one bit in the middle of a file. In a pack, that is image data.
func flipBitInFile(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return err
	}
	var b [1]byte
	if _, err := f.ReadAt(b[:], info.Size()/2); err != nil {
		return err
	}
	b[0] ^= 4
	_, err = f.WriteAt(b[:], info.Size()/2)
	return err
}
