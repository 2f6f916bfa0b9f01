package grid

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"

	"mp/internal/exitcode"
	"mp/internal/fspath"
	"mp/internal/jobstate"
	"mp/internal/process"
	"mp/run/result"
)

// attacker runs `mp attack` in child processes.
type attacker struct {
	runs      string   // --runs, in which a surrogate is looked up
	placement []string // the flags that select a device or a cluster, unless the attack names a device
	env       []string
}

// prepare validates entries, and returns their distinct attacks with IDs.
func (r attacker) prepare(ctx context.Context, entries []attack) (all []attack, err error) {
	for _, entry := range entries {
		parts := entry.split()
		// A flag may be valid only in the presence of one of the entry's attacks, which then stay together.
		if len(parts) == 1 || slices.ContainsFunc(parts, func(a attack) bool { return r.check(ctx, a) != nil }) {
			if err := r.check(ctx, entry); err != nil {
				return nil, cmp.Or(ctx.Err(), entry.node.errorf("%w", err))
			}
			parts = []attack{entry}
		}
		for _, a := range parts {
			if a.id, err = a.hash(ctx); err != nil {
				return nil, a.node.errorf("attacks: %w", err)
			}
			if slices.ContainsFunc(all, func(other attack) bool { return other.id == a.id }) {
				continue
			}
			if slices.ContainsFunc(all, a.sharesOutput) {
				return nil, a.node.errorf("attacks: an earlier entry has the same out or save, and would be overwritten")
			}
			all = append(all, a)
		}
	}
	return all, nil
}

func (a attack) sharesOutput(other attack) bool {
	return slices.ContainsFunc([]string{"out", "save"}, func(name string) bool { return a.flags[name] != "" && a.flags[name] == other.flags[name] })
}

// check validates an attack as far as that is possible without a network.
func (r attacker) check(ctx context.Context, a attack) error {
	if data := a.flags[dataKey]; data != "" && !fspath.Exists(data) {
		return fmt.Errorf("data %s: no such file or directory", data)
	}
	var output strings.Builder
	err := r.execute(ctx, newSerialWriter(&output), append(r.formatArgs(a, "RUN"), "--"+CheckFlag, "--checkpoint="+os.DevNull, os.DevNull))
	if err != nil && output.Len() > 0 {
		return errors.New(strings.TrimSpace(output.String()))
	}
	return err
}

func (r attacker) formatArgs(a attack, run string) []string {
	args := []string{"attack", "--runs=" + r.runs}
	if a.flags["device"] == "" {
		args = append(args, r.placement...)
	}
	return append(args, a.formatFlags(run)...)
}

// execute runs mp until it exits or ctx is cancelled. The error has the last line of the command's message.
func (r attacker) execute(ctx context.Context, out io.Writer, args []string) error {
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("locate the mp executable: %w", err)
	}
	lastLine := ""
	stderr := &lineWriter{onLine: func(line string) {
		lastLine = line
		fmt.Fprintln(out, line)
	}}
	p, err := process.Start(process.Config{Name: "attack", Program: program, Args: args, ExtraEnv: r.env, Stdout: newSerialWriter(out), Stderr: stderr})
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { p.Signal(syscall.SIGTERM) })()
	if <-p.Done; p.Code == 0 {
		return nil
	}
	if hasMessage := p.Code == exitcode.Failed || p.Code == exitcode.BadInput; hasMessage {
		return errors.New(lastLine)
	}
	return errors.New(p.ExitReason())
}

// trainedRun is the directory with the final weights of a cell.
type trainedRun struct {
	*cell
	dir string
	out io.Writer
}

// findMissingAttacks returns the attacks that a run has not recorded, and updates its status.
func (g *Grid) findMissingAttacks(t trainedRun) []attack {
	stored := result.Read(t.dir, nil)
	missing := slices.DeleteFunc(slices.Clone(g.attacks), func(a attack) bool { return stored.HasRequest(a.id) })
	if t.status.State, t.status.Attacks = jobstate.Done, len(g.attacks)-len(missing); len(missing) > 0 {
		t.status.State = StateTrained
	}
	return missing
}

// runMissingAttacks continues after an attack has failed, and returns all errors.
func (g *Grid) runMissingAttacks(ctx context.Context, r attacker, t trainedRun) (failures error) {
	for _, a := range g.findMissingAttacks(t) {
		if err := r.run(ctx, a, t); err != nil {
			failures = errors.Join(failures, fmt.Errorf("%s: %w", a.describe(), err))
		}
	}
	g.findMissingAttacks(t)
	return failures
}

func (r attacker) run(ctx context.Context, a attack, t trainedRun) error {
	id, err := a.hash(ctx)
	if err = cmp.Or(ctx.Err(), err); err != nil {
		return err
	}
	if id != a.id {
		return errors.New("one of its files has changed since the grid was started")
	}
	fmt.Fprintf(t.out, "attacking %s: %s\n", t.status.Name, a.describe())
	data := cmp.Or(a.flags[dataKey], t.plan.Spec.Data)
	return r.execute(ctx, t.out, append(r.formatArgs(a, t.status.Name), "--"+RequestFlag+"="+a.id, "--checkpoint="+t.dir, "--", data))
}
