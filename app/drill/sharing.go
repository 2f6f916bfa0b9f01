package drill

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"mp/app/faultcluster"
	"mp/app/localcluster"
	"mp/coordinator/server"
	"mp/data/synth"
	"mp/internal/ctxtime"
	"mp/internal/rundir"
)

// drillSharing runs four more jobs concurrently with the drill's own, on two datasets that `mp
// submit` uploads. It checks that an urgent job takes workers from the others, kills workers, and
// compares each job's weights with those of a run on one worker.
func drillSharing(ctx context.Context, r *drillRun) error {
	const workers = 6
	start := func(number int) error {
		var environ []string
		// Half of the workers get another arithmetic: the CPU's baseline instruction set.
		if number > workers/2 {
			environ = r.host.InstructionLimits(r.host.PlainArithmetic)
		}
		_, err := r.StartWorkerWithEnv(number, environ, "--cache", filepath.Join(r.Dir, "cache-"+strconv.Itoa(number)))
		return err
	}

	for number := 1; number <= workers; number++ {
		if err := start(number); err != nil {
			return err
		}
		if number == workers/2 { // binds the drill's job to the arithmetic of its reference run
			if err := r.Submit(ctx, r.spec); err != nil {
				return err
			}
			if err := r.WaitForWorkers(ctx, number); err != nil {
				return err
			}
		}
	}

	var ids []string
	submit := func(data string, more ...string) error {
		var j server.JobInfo
		args := []string{
			"submit", data, "--coordinator", r.Addresses(), "--name", "shared", "--seed", strconv.Itoa(len(ids)), "--model", r.spec.Model,
			"--image-size", "32", "--shards", "6", "--batch-size", "24", "--threads", "1", "--precision", "fp32", "--pictures=false", "--epochs", "6",
		}
		err := r.RunCommand(ctx, &j, nil, append(args, more...)...)
		ids = append(ids, j.ID)
		return err
	}

	second := filepath.Join(r.Dir, "second")
	third := filepath.Join(r.Dir, "third")
	for i, dir := range []string{second, third} {
		if err := synth.Generate(ctx, synth.Config{Dir: dir, Classes: 3 + i, Train: 192, Val: 24, Seed: uint64(2 + i)}); err != nil {
			return err
		}
		if err := submit(dir, "--max-workers", strconv.Itoa(2-i), "--epochs", "12"); err != nil {
			return err
		}
	}
	if err := submit(third); err != nil {
		return err
	}

	stepped := func(id string) func() bool { return func() bool { return r.QueryJob(ctx, id).GetUpdate() > 0 } }
	for _, id := range ids[:2] {
		if err := r.WaitFor(ctx, 2*time.Minute, "the first step of "+id, stepped(id)); err != nil {
			return err
		}
	}

	running := 0
	for _, id := range append(ids[:2:2], r.JobStatus().GetId()) {
		running += min(int(r.QueryJob(ctx, id).GetWorkers()), 1)
	}
	r.check(running == 3, "jobs that train at once", strconv.Itoa(running), "3")

	before := r.JobStatus().GetWorkers()
	if err := submit(second, "--priority", "5", "--max-workers", "5", "--epochs", "3"); err != nil {
		return err
	}
	urgent := ids[len(ids)-1]
	if err := r.WaitFor(ctx, 2*time.Minute, "the first step of "+urgent, stepped(urgent)); err != nil {
		return err
	}
	first := time.Since(time.Unix(0, r.QueryJob(ctx, urgent).GetSubmitted()))
	r.checkWithin("first step of the urgent job", first, 5*time.Second)
	if err := r.WaitFor(ctx, time.Minute, "the first job to shrink", func() bool { return r.JobStatus().GetWorkers() < before }); err != nil {
		return err
	}

	if err := r.WaitForJob(ctx, urgent); err != nil {
		return err
	}

	warnings := r.EventsSince(time.Time{}, isWarning)
	r.Mu.Lock()
	// The committed update never decreased, so there was no rollback.
	forward := slices.IsSortedFunc(r.Commits, func(a, b faultcluster.Commit) int { return int(a.Update) - int(b.Update) })
	r.Mu.Unlock()
	r.check(len(warnings) == 0 && forward, "faults and rollbacks while jobs shrink and grow", fmt.Sprint(len(warnings)), "0")

	for _, i := range r.random.Perm(workers)[:4] {
		r.Workers[faultcluster.WorkerName(i+1)].Kill()
		if err := start(i + 1); err != nil {
			return err
		}
		if err := ctxtime.Sleep(ctx, 2*time.Second); err != nil {
			return err
		}
	}

	for _, id := range ids {
		if err := r.WaitForJob(ctx, id); err != nil {
			return err
		}
	}

	for _, id := range ids {
		j := r.QueryJob(ctx, id)
		var ref localcluster.Result
		file := filepath.Join(r.Dir, r.Nodes[0].ID, "runs", j.GetDirectory(), rundir.JobFile)
		args := []string{"train", "--job", file, "--workers", "1", "--http", server.HTTPNone, "--runs", filepath.Join(r.Dir, "alone-"+id)}
		if err := r.RunCommand(ctx, &ref, r.host.InstructionLimits(j.GetArithmetic()), args...); err != nil {
			return err
		}
		got := j.GetOutcome().GetSha256()
		r.check(got != "" && got == ref.SHA256, fmt.Sprintf("SHA-256 of %s on %s", id, j.GetArithmetic()), ShortHash(got), ShortHash(ref.SHA256))
	}
	return nil
}
