package drill

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/data/synth"
	"mp/internal/localcluster"
	"mp/internal/process"
	"mp/internal/protocol/client"
	"mp/internal/protocol/mppb"
	"mp/internal/rundir"
)

// A drillRun is a running drill with its TestCluster, a cluster of processes on this machine.
// JobStatus describes the drill's own job. check and checkWithin add an assertion to the drill's
// result.

// drillSharing runs four more jobs concurrently with the drill's own, on two datasets that `mp
// submit` uploads. It checks that an urgent job takes workers from the others, kills workers, and
// compares each job's weights with those of a run on one worker.
func drillSharing(ctx context.Context, r *drillRun) error {
	const workers = 6
	start := func(number int) error {
		var environ []string
		// Half of the workers get another arithmetic: the CPU's baseline instruction set.
		if number > workers/2 {
			environ = cli.InstructionLimits(cli.PlainArithmetic)
		}
		_, err := r.startWorkerWithEnv(number, environ, "--cache", filepath.Join(r.Dir, "cache-"+strconv.Itoa(number)))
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
			"submit", data, "--coordinator", r.addresses(), "--name", "shared", "--seed", strconv.Itoa(len(ids)), "--model", r.spec.Model,
			"--image-size", "32", "--shards", "6", "--batch-size", "24", "--threads", "1", "--precision", "fp32", "--pictures=false", "--epochs", "6",
		}
		err := r.runCommand(ctx, &j, nil, append(args, more...)...)
		ids = append(ids, j.ID)
		return err
	}
	second, third := filepath.Join(r.Dir, "second"), filepath.Join(r.Dir, "third")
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
	stepped := func(id string) func() bool { return func() bool { return r.queryJob(ctx, id).GetUpdate() > 0 } }
	for _, id := range ids[:2] {
		if err := r.waitFor(ctx, 2*time.Minute, "the first step of "+id, stepped(id)); err != nil {
			return err
		}
	}
	running := 0
	for _, id := range append(ids[:2:2], r.JobStatus().GetId()) {
		running += min(int(r.queryJob(ctx, id).GetWorkers()), 1)
	}
	r.check(running == 3, "jobs that train at once", strconv.Itoa(running), "3")

	before := r.JobStatus().GetWorkers()
	if err := submit(second, "--priority", "5", "--max-workers", "5", "--epochs", "3"); err != nil {
		return err
	}
	urgent := ids[len(ids)-1]
	if err := r.waitFor(ctx, 2*time.Minute, "the first step of "+urgent, stepped(urgent)); err != nil {
		return err
	}
	first := time.Since(time.Unix(0, r.queryJob(ctx, urgent).GetSubmitted()))
	r.checkWithin("first step of the urgent job", first, 5*time.Second)
	if err := r.waitFor(ctx, time.Minute, "the first job to shrink", func() bool { return r.JobStatus().GetWorkers() < before }); err != nil {
		return err
	}
	if err := r.waitForJob(ctx, urgent); err != nil {
		return err
	}
	warnings := r.eventsSince(time.Time{}, isWarning)
	r.Mu.Lock()
	// The committed update never decreased, so there was no rollback.
	forward := slices.IsSortedFunc(r.Commits, func(a, b commit) int { return int(a.Update) - int(b.Update) })
	r.Mu.Unlock()
	r.check(len(warnings) == 0 && forward, "faults and rollbacks while jobs shrink and grow", fmt.Sprint(len(warnings)), "0")

	for _, i := range r.random.Perm(workers)[:4] {
		p := r.Workers[workerName(i+1)]
		p.Signal(syscall.SIGKILL)
		<-p.Done
		if err := start(i + 1); err != nil {
			return err
		}
		if err := sleep(ctx, 2*time.Second); err != nil {
			return err
		}
	}
	for _, id := range ids {
		if err := r.waitForJob(ctx, id); err != nil {
			return err
		}
	}
	for _, id := range ids {
		j := r.queryJob(ctx, id)
		var ref localcluster.Result
		file := filepath.Join(r.Dir, r.Nodes[0].ID, "runs", j.GetDirectory(), rundir.JobFile)
		args := []string{"train", "--job", file, "--workers", "1", "--http", server.HTTPNone, "--runs", filepath.Join(r.Dir, "alone-"+id)}
		if err := r.runCommand(ctx, &ref, cli.InstructionLimits(j.GetArithmetic()), args...); err != nil {
			return err
		}
		got := j.GetOutcome().GetSha256()
		r.check(got != "" && got == ref.SHA256, fmt.Sprintf("SHA-256 of %s on %s", id, j.GetArithmetic()), shortHash(got), shortHash(ref.SHA256))
	}
	return nil
}

// queryJob returns the job with the given ID, or nil if the request fails.
func (f *TestCluster) queryJob(ctx context.Context, id string) *mppb.Job {
	d, _ := client.ShowJob(ctx, f.Client, id)
	return d.GetJob()
}

// waitForJob waits for a job to succeed. Unlike waitFor, it keeps waiting after the drill's own job
// has finished.
func (f *TestCluster) waitForJob(ctx context.Context, id string) error {
	for {
		switch j := f.queryJob(ctx, id); {
		case j.GetState() == mppb.Job_DONE:
			return nil
		case !client.IsActive(j.GetState()):
			return fmt.Errorf("%s did not finish: %s", id, j.GetReason())
		}
		if err := sleep(ctx, 10*pollInterval); err != nil {
			return fmt.Errorf("wait for %s: %w", id, err)
		}
	}
}

// runCommand runs an mp command and decodes its JSON output into result.
func (f *TestCluster) runCommand(ctx context.Context, result any, environ []string, args ...string) error {
	c, err := f.processConfig("client", append(args, "--json"), environ)
	if err != nil {
		return err
	}
	if args[0] == "train" { // mp train is not a client and has no --tls
		c.Args = append(args, "--json")
	}
	var stdout, stderr bytes.Buffer
	c.Log, c.Stdout, c.Stderr = "", &stdout, &stderr
	p, err := process.Start(c)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { p.Signal(syscall.SIGKILL) })()
	if <-p.Done; p.Code != 0 {
		return fmt.Errorf("mp %s: %s: %s", args[0], p.Cause, bytes.TrimSpace(stderr.Bytes()))
	}
	return json.Unmarshal(stdout.Bytes(), result)
}
