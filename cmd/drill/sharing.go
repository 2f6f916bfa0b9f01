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

	"mp/checkpoint"
	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/data/synth"
	"mp/localcluster"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// drillSharing runs four more jobs next to the drill's own, on two datasets that only `mp submit` has.
func drillSharing(ctx context.Context, r *drillRun) error {
	const workers = 6
	start := func(number int) error {
		var environ []string
		if number > workers/2 {
			environ = cli.InstructionLimits(cli.PlainArithmetic)
		}
		_, err := r.startWorkerIn(number, environ, "--cache", filepath.Join(r.Dir, "cache-"+strconv.Itoa(number)))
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
			if err := r.UntilWorkers(ctx, number); err != nil {
				return err
			}
		}
	}
	var ids []string
	submit := func(data string, more ...string) error {
		var j server.JobInfo
		err := r.command(ctx, &j, nil, append([]string{"submit", data, "--coordinator", r.addresses(), "--name", "shared", "--seed", strconv.Itoa(len(ids)), "--model", r.spec.Model,
			"--image-size", "32", "--shards", "6", "--batch-size", "24", "--threads", "1", "--precision", "fp32", "--pictures=false", "--epochs", "6"}, more...)...)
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
	stepped := func(id string) func() bool { return func() bool { return r.jobNamed(ctx, id).GetUpdate() > 0 } }
	for _, id := range ids[:2] {
		if err := r.until(ctx, 2*time.Minute, "the first step of "+id, stepped(id)); err != nil {
			return err
		}
	}
	running := 0
	for _, id := range append(ids[:2:2], r.Now().GetId()) {
		running += min(int(r.jobNamed(ctx, id).GetWorkers()), 1)
	}
	r.check(running == 3, "jobs that train at once", strconv.Itoa(running), "3")

	before := r.Now().GetWorkers()
	if err := submit(second, "--priority", "5", "--max-workers", "5", "--epochs", "3"); err != nil {
		return err
	}
	urgent := ids[len(ids)-1]
	if err := r.until(ctx, 2*time.Minute, "the first step of "+urgent, stepped(urgent)); err != nil {
		return err
	}
	first := time.Since(time.Unix(0, r.jobNamed(ctx, urgent).GetSubmitted()))
	r.within("first step of the urgent job", first, 5*time.Second)
	if err := r.until(ctx, time.Minute, "the first job to shrink", func() bool { return r.Now().GetWorkers() < before }); err != nil {
		return err
	}
	if err := r.untilDone(ctx, urgent); err != nil {
		return err
	}
	warnings := r.eventsSince(time.Time{}, isWarning)
	r.Mu.Lock()
	forward := slices.IsSortedFunc(r.Steps, func(a, b commit) int { return int(a.Update) - int(b.Update) })
	r.Mu.Unlock()
	r.check(len(warnings) == 0 && forward, "faults and rollbacks while jobs shrink and grow", fmt.Sprint(len(warnings)), "0")

	for _, i := range r.random.Perm(workers)[:4] {
		p := r.Workers[workerName(i+1)]
		p.Signal(syscall.SIGKILL)
		<-p.Done
		if err := start(i + 1); err != nil {
			return err
		}
		if err := rest(ctx, 2*time.Second); err != nil {
			return err
		}
	}
	for _, id := range ids {
		if err := r.untilDone(ctx, id); err != nil {
			return err
		}
	}
	for _, id := range ids {
		j := r.jobNamed(ctx, id)
		var alone localcluster.Result
		file := filepath.Join(r.Dir, r.Nodes[0].ID, "runs", j.GetDirectory(), checkpoint.JobFile)
		if err := r.command(ctx, &alone, cli.InstructionLimits(j.GetArithmetic()), "train", "--job", file, "--workers", "1", "--http", server.HTTPNone, "--runs", filepath.Join(r.Dir, "alone-"+id)); err != nil {
			return err
		}
		got := j.GetOutcome().GetSha256()
		r.check(got != "" && got == alone.SHA256, fmt.Sprintf("SHA-256 of %s on %s", id, j.GetArithmetic()), short(got), short(alone.SHA256))
	}
	return nil
}

// jobNamed returns any job of the cluster, or nil if the leader does not answer.
func (f *TestCluster) jobNamed(ctx context.Context, id string) *mppb.Job {
	d, _ := client.ShowJob(ctx, f.Client, id)
	return d.GetJob()
}

// untilDone waits for a job to succeed. Unlike until, it outlasts the drill's own job.
func (f *TestCluster) untilDone(ctx context.Context, id string) error {
	for {
		switch j := f.jobNamed(ctx, id); {
		case j.GetState() == mppb.Job_DONE:
			return nil
		case !client.Active(j.GetState()):
			return fmt.Errorf("%s did not finish: %s", id, j.GetReason())
		}
		if err := rest(ctx, 10*glance); err != nil {
			return fmt.Errorf("wait for %s: %w", id, err)
		}
	}
}

// command runs a command of this program and decodes its JSON output.
func (f *TestCluster) command(ctx context.Context, result any, environ []string, args ...string) error {
	c, err := f.process("client", append(args, "--json"), environ)
	if err != nil {
		return err
	}
	if args[0] == "train" { // no client: it has no --tls
		c.Args = append(args, "--json")
	}
	var stdout, stderr bytes.Buffer
	c.Log, c.Stdout, c.Stderr = "", &stdout, &stderr
	p, err := localcluster.StartProcess(c)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { p.Signal(syscall.SIGKILL) })()
	if <-p.Done; p.Code != 0 {
		return fmt.Errorf("mp %s: %s: %s", args[0], p.Cause, bytes.TrimSpace(stderr.Bytes()))
	}
	return json.Unmarshal(stdout.Bytes(), result)
}
