package jobs

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/internal/admin/watch"
	"mp/internal/job"
	"mp/internal/metrics"
	"mp/internal/shell"
)

// watchOptions holds the flags of `mp watch`.
type watchOptions struct {
	cluster   cli.ClusterFlags
	natsCreds string
	history   int
}

// NewWatchCommand returns `mp watch`.
func NewWatchCommand(e *cli.Env) *cobra.Command {
	var o watchOptions
	c := &cobra.Command{
		Use:   "watch [ID]",
		Short: "Follow a job's progress from any machine",
		Long: "Follow a job's output until it ends, starting with its recent history. Without ID, follow the running job. Ctrl-C stops watching but not the job.\n" +
			"\n" +
			"watch reconnects when a coordinator restarts or the leader changes. With --json, each event is one line. The exit code is 0 if the job succeeds and 1 if it fails.",
		Example: "  mp watch --coordinator 10.0.0.1:7070\n  mp watch 3 --coordinator 10.0.0.1:7070,10.0.0.2:7070 --json",
		Args:    cli.AtMostOneArg("ID"),
	}
	o.cluster.Add(c)
	c.Flags().IntVar(&o.history, "history", 5, "number of past steps, validations and events to show first, of each kind")
	c.Flags().StringVar(&o.natsCreds, "nats-creds", "", "credentials file for the cluster's external NATS server; default: the credentials in its URL, if any")
	c.RunE = func(c *cobra.Command, args []string) error {
		if o.history < 0 {
			return fmt.Errorf("%w: --history %d: must not be negative", job.ErrConfig, o.history)
		}
		if len(args) == 0 {
			return watchJob(c.Context(), e, o, "")
		}
		id, err := jobFinder{env: e, cluster: o.cluster}.find(c.Context(), args[0])
		if err != nil {
			return err
		}
		return watchJob(c.Context(), e, o, id)
	}
	return c
}

// watchJob prints a job's events until the job ends or ctx is done. An empty id selects the running
// job. It returns an error if the job does not succeed, but not if ctx is done first.
func watchJob(ctx context.Context, e *cli.Env, o watchOptions, id string) error {
	w, err := watch.Open(ctx, watch.Options{
		Cluster:   o.cluster.Target,
		Job:       id,
		NATSCreds: o.natsCreds,
		History:   o.history,
		Detailed:  e.Verbose || e.JSON,
		Logger:    e.Logger(slog.LevelInfo),
	})
	if err != nil {
		return err
	}
	defer w.Close()
	var out metrics.Sink = &jsonLinesSink{e}
	if !e.JSON {
		console := e.Console()
		defer console.Close()
		out = console
	}
	if err := w.Run(ctx, out); err == nil || ctx.Err() == nil {
		return err
	}
	fmt.Fprintf(e.Human(), "%s is still active; watch it again with: %s\n",
		w.Job(), shell.Command("mp watch {} --coordinator {}", w.Job(), o.cluster.Coordinator))
	return nil
}

// jsonLinesSink prints each event, except progress events, as one line of JSON.
type jsonLinesSink struct{ env *cli.Env }

// Emit prints e. Write errors are ignored, so a closed output does not stop the watch; the next
// signal does.
func (l *jsonLinesSink) Emit(e metrics.Event) {
	if e.Kind == metrics.KindProgress {
		return
	}
	text, err := json.Marshal(e)
	if err != nil {
		return
	}
	fmt.Fprintf(l.env.Stdout, "%s\n", text)
}
