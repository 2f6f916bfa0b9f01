package training

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"mp/app/grid"
	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/internal/shell"
	"mp/protocol/health"
	"mp/run/metrics"
)

// trainGrid is runTrain for a job file with a grid.
func trainGrid(ctx context.Context, e *cli.Env, o trainOptions, g *grid.Grid, monitor *health.Monitor) (err error) {
	if !o.local.DryRun {
		e.TreatOutputAsLog()
	}

	c := grid.LocalConfig{Host: newGridHost(e)}
	if c.Services, err = o.newClusterConfig(e, monitor); err != nil {
		return err
	}
	if o.copies != "" {
		if c.Copies, err = server.OpenStore(e.Lookup, o.copies); err != nil {
			return err
		}
	}
	if e.Verbose {
		c.Level = metrics.Verbose
	}

	ctx, stop := o.limitTime(ctx, time.Now())
	defer stop()
	result, err := g.Train(ctx, c)
	var source shell.Flags
	if o.local.Runs != cli.DefaultRuns {
		source.Add("runs", o.local.Runs)
	}
	if result == nil && ctx.Err() != nil {
		return exitcode.ErrDrained
	}
	return errors.Join(err, printGrid(e, result, source))
}

// submitGrid is `mp submit` for a job file with a grid. It sets the Host and the Logger of c.
func submitGrid(ctx context.Context, e *cli.Env, g *grid.Grid, c grid.ClusterConfig) error {
	if c.Watch && !c.DryRun {
		e.TreatOutputAsLog()
	}
	if c.Watch && g.NeedsClient() { // attacks download the runs
		e.WarnOfFolderInDataset(c.Runs, "--runs")
	}

	c.Host = newGridHost(e)
	c.Logger = e.Logger(slog.LevelWarn)
	trust := c.Submit.Cluster.Trust
	for flag, value := range map[string]string{
		"token": trust.Token, "tls": trust.TLS, "tls-ca": trust.Files.CA, "tls-cert": trust.Files.Cert, "tls-key": trust.Files.Key,
	} {
		c.AttackEnv = append(c.AttackEnv, cli.EnvVarName(flag)+"="+value) // other users can read a command line
	}

	result, err := g.Submit(ctx, c)
	if result == nil && ctx.Err() != nil {
		return exitcode.ErrDrained
	}
	if err == nil && g.NeedsClient() && !c.Watch && !c.DryRun {
		fmt.Fprintln(e.Human(), "note: attacks and later stages run when you repeat this command without --watch=false")
	}

	var source shell.Flags
	source.Add("coordinator", c.Submit.Cluster.Coordinator)
	return errors.Join(err, printGrid(e, result, source))
}

// newGridHost returns the host of a grid, and prints the variables that apply to all of its runs.
func newGridHost(e *cli.Env) grid.Host {
	if note := e.EnvVarSummary(); note != "" {
		fmt.Fprintln(e.Human(), note)
	}
	e.DropRepeatedNotes()
	python, _ := e.Lookup(cli.EnvVarName("python"))
	return grid.Host{Host: e.LaunchHost(), Progress: e.Progress, AttackEnv: []string{cli.EnvVarName("python") + "=" + python}}
}

// printGrid prints the state of each run, if r is not nil. source locates the runs for `mp runs table`.
func printGrid(e *cli.Env, r *grid.Result, source shell.Flags) error {
	if r == nil {
		return nil
	}
	if e.JSON {
		return e.PrintJSON(r)
	}

	fmt.Fprintln(e.Human())
	heading := []string{">#", "run", "state", ">attacks", "job"}
	if !slices.ContainsFunc(r.Runs, func(run grid.RunStatus) bool { return run.Job != "" }) {
		heading = heading[:len(heading)-1]
	}
	var rows [][]string
	for i, run := range r.Runs {
		row := []string{strconv.Itoa(i + 1), run.Name, run.State, fmt.Sprintf("%d/%d", run.Attacks, run.Attacks+run.MissingAttacks), cmp.Or(run.Job, "-")}
		rows = append(rows, row[:len(heading)])
	}
	if err := cli.WriteTable(e.Stdout, heading, rows); err != nil {
		return err
	}

	label := "for each run:"
	if slices.ContainsFunc(r.Runs, func(run grid.RunStatus) bool { return run.Attacks+run.MissingAttacks < len(r.Attacks) }) {
		label = "attack:"
	}
	for _, attack := range r.Attacks {
		fmt.Fprintln(e.Human(), label, attack)
	}
	if slices.ContainsFunc(r.Runs, func(run grid.RunStatus) bool { return run.State != grid.StateMissing }) {
		fmt.Fprintln(e.Human(), "Next:", shell.Command("mp runs table {} {...}", r.Grid, source))
	}
	return nil
}
