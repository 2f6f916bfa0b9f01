package drill

import (
	"context"
	"fmt"
	"strings"
	"time"

	"mp/internal/exitcode"
	"mp/internal/process"
	"mp/worker"
)

// drillFault returns a drill in which a worker injects a fault into its own step. The drill checks
// that training continues, that the first warning (the "root cause") contains message, and that the
// worker exits with message and advice as its last output. It then restarts the worker.
func drillFault(kind worker.FaultKind, message, advice string) func(context.Context, *drillRun) error {
	return func(ctx context.Context, r *drillRun) error {
		const at = 60 // an update by which all workers have joined
		fault := fmt.Sprintf("%s@%d", kind, at)
		if _, err := r.StartWorker(1); err != nil {
			return err
		}
		victim, err := r.StartWorker(2, "--fault", fault)
		if err != nil {
			return err
		}
		if _, err := r.StartWorker(3); err != nil {
			return err
		}

		if err := r.Submit(ctx, r.spec); err != nil {
			return err
		}
		if err := r.WaitForWorkers(ctx, 3); err != nil {
			return err
		}

		start := time.Now()
		if now := r.JobStatus().GetUpdate(); now >= at {
			return fmt.Errorf("the three workers were ready only at update %d, but the fault was scheduled for update %d", now, at)
		}
		warned := func() bool { return len(r.EventsSince(start, isWarning)) > 0 }
		if err := r.WaitFor(ctx, time.Minute, "the fault to be reported", warned); err != nil {
			return err
		}
		if err := r.WaitForUpdate(ctx, at+2); err != nil {
			return err
		}

		text := r.EventsSince(start, isWarning)[0].Text
		// The recovery time is the longest gap between commits. Each check adds an assertion to the
		// drill's result: whether it passed, its label, and the actual and expected values.
		r.recordLatency(0, r.LongestPause(start))
		r.checkWithin("longest time without a step", r.LongestPause(start), 5*time.Second)
		r.check(strings.Contains(text, message), "root cause", text, "contains "+message)
		r.check(strings.Contains(text, victim.Name), "worker named in the report", text, victim.Name)

		if _, err := receive(ctx, victim.Done, 10*time.Second, victim.Name+" is still running 10 s after it failed"); err != nil {
			return err
		}

		last := process.LastLine(victim.Log, victim.Name)
		r.check(victim.Code == exitcode.Failed, "exit status", victim.Cause, fmt.Sprintf("exit status %d", exitcode.Failed))
		explainsFault := strings.Contains(last, message) && strings.Contains(last, advice)
		r.check(explainsFault, "last message", last, strings.TrimSpace(message+" "+advice))

		if _, err := r.StartWorker(2); err != nil {
			return err
		}
		return r.WaitForWorkers(ctx, 3)
	}
}
