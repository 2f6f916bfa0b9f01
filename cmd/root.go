// Package cmd implements the command line: the root command, help, exit codes and signals. The
// commands are in subpackages by subject, which share cmd/cli. Nothing outside this folder reads
// flags, the environment or signals, and only main.go imports cmd. Start reading at Main, then at
// the table in commands.
package cmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"mp/cmd/bench"
	"mp/cmd/checkpoints"
	"mp/cmd/cli"
	"mp/cmd/cluster"
	"mp/cmd/datasets"
	"mp/cmd/doctor"
	"mp/cmd/drill"
	"mp/cmd/evaluation"
	"mp/cmd/jobs"
	"mp/cmd/training"
	"mp/cmd/verify"
	"mp/internal/exitcode"
	"mp/internal/fonts"
	"mp/internal/userinfo"
	_ "mp/ops/stdio" // makes writes to a closed standard output fail
	"mp/worker/service"
)

// Main runs a command line, given without the program name, and returns the exit code: 0 for
// success, 1 for failure, 64 for invalid configuration or data (do not retry), and 85 if the
// process was drained (restart it). The first termination signal cancels the command's context; see
// notifyShutdown.
func Main(args []string, stdout, stderr io.Writer) int {
	ctx, stop := notifyShutdown(context.Background())
	defer stop()

	e := cli.NewEnv(stdout, stderr, os.LookupEnv)
	e.Args = args
	ctx, finish := followCaller(ctx, e)
	defer finish()
	return execute(ctx, e, newTree(e))
}

// execute applies the conventions to the commands of root, runs the one that e.Args names, prints
// its error and returns the exit code.
func execute(ctx context.Context, e *cli.Env, root *cobra.Command) int {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	e.OnOutputError(cancel)

	applyConventions(e, root)
	started := false
	trackStart(root, &started) // errors before RunE starts are usage errors
	root.SetArgs(e.Args)
	command, err := root.ExecuteContextC(ctx)

	if advice := fonts.MissingFontHint(); advice != "" {
		fmt.Fprintf(e.Stderr, "%s: %s\n", command.CommandPath(), advice)
	}
	switch lost := e.OutputError(); {
	case lost != nil && (err == nil || !started || errors.Is(err, context.Canceled)):
		err = lost
	case err == nil:
		return exitcode.Done
	case !started:
		err = cli.UsageError{Command: command.CommandPath(), Err: err}
	}

	if !errors.As(err, new(service.ChildExit)) {
		message := translateUnknownKey(command, err, errorMessage(ctx, err))
		fmt.Fprintf(e.Stderr, "%s: %s%s\n", command.CommandPath(), userinfo.Redact(message), suggestCorrection(command, err))
	}
	return exitCode(err)
}

// commandEntry is a top-level command's help group and constructor.
type commandEntry struct {
	group      string
	newCommand func(*cli.Env) *cobra.Command
}

// The groups of commands in the help, in display order.
const (
	groupRun     = "run"
	groupFiles   = "files"
	groupCluster = "cluster"
	groupMeasure = "measure"
	groupHelp    = "help"
)

// commands lists the top-level commands in the order of the help.
func commands() []commandEntry {
	return []commandEntry{
		{groupRun, training.NewTrainCommand},
		{groupRun, training.NewRecipesCommand},
		{groupRun, evaluation.NewEvaluateCommand},
		{groupRun, evaluation.NewUICommand},
		{groupRun, evaluation.NewMistakesCommand},
		{groupRun, evaluation.NewPredictCommand},
		{groupRun, evaluation.NewAttackCommand},
		{groupRun, evaluation.NewExplainCommand},
		{groupRun, checkpoints.NewExportCommand},

		{groupFiles, datasets.NewDataCommand},
		{groupFiles, checkpoints.NewRunsCommand},
		{groupFiles, checkpoints.NewCheckpointCommand},

		{groupCluster, cluster.NewCoordinatorCommand},
		{groupCluster, cluster.NewWorkerCommand},
		{groupCluster, training.NewSubmitCommand},
		{groupCluster, jobs.NewJobsCommand},
		{groupCluster, jobs.NewWatchCommand},
		{groupCluster, cluster.NewDeployCommand},
		{groupCluster, cluster.NewTokenCommand},

		{groupMeasure, evaluation.NewReportCommand},
		{groupMeasure, verify.NewVerifyCommand},
		{groupMeasure, bench.NewBenchCommand},
		{groupMeasure, drill.NewDrillCommand},
		{groupMeasure, doctor.NewDoctorCommand},

		{groupHelp, newCompletionCommand},
		{groupHelp, newManCommand},
		{groupHelp, newVersionCommand},
	}
}

// NewRoot builds the command tree.
func NewRoot(e *cli.Env) *cobra.Command {
	root := newTree(e)
	applyConventions(e, root)
	return root
}

// applyConventions gives every command the behavior that all commands share, so that a new command
// needs no code for it.
func applyConventions(e *cli.Env, root *cobra.Command) {
	for _, c := range allCommands(root) {
		e.ProtectFiles(c) // wrapped by AcceptRuns, so it sees a run's dataset
		e.AcceptRuns(c)
		e.ApplyFlagRules(c)
	}
	// Cobra keeps completions in a global map, so a tree that has them is never freed.
	if isCompletionRequest(e.Args) {
		choices := flagChoices()
		for _, c := range allCommands(root) {
			addCompletions(c, choices)
		}
	}
}

// newTree returns the commands as their packages define them.
func newTree(e *cli.Env) *cobra.Command {
	root := &cobra.Command{
		Use:   "mp",
		Short: "Train, evaluate and attack image classifiers",
		Long: "mp trains, evaluates and attacks image classifiers.\n\n" +
			"Every flag can also be set by an environment variable: MP_BATCH_SIZE=64 is the same as --batch-size 64.",
		Example:       "  mp train photos --name first\n  mp predict first photo.jpg\n  mp help quickstart",
		Version:       cli.Version(),
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          cli.RejectUnknownCommand,
		RunE:          cli.ShowHelp,
		PersistentPreRunE: func(c *cobra.Command, _ []string) error {
			err := e.ApplyEnvVars(c)
			cli.MoveDefaultRuns(c, false)
			return err
		},
	}

	root.SetVersionTemplate("{{.Name}} {{.Version}}\n")
	root.SetOut(e.Stdout)
	root.SetErr(e.Stderr)
	root.SetHelpFunc(func(c *cobra.Command, args []string) { // pflag does not record which spelling set a flag
		printHelp(e, c, !slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--help") }))
	})
	root.SetFlagErrorFunc(explainFlagError)

	flags := root.PersistentFlags()
	flags.BoolVar(&e.JSON, "json", false, "print the result as JSON on stdout; all other output goes to stderr")
	flags.BoolVarP(&e.Quiet, "quiet", "q", false, "print only results and errors")
	flags.BoolVarP(&e.Verbose, "verbose", "v", false, "print more detail")
	cli.MarkAlternatives(flags, "quiet", "verbose")

	for _, g := range []cobra.Group{
		{ID: groupRun, Title: "Train and use a model:"},
		{ID: groupFiles, Title: "Data and checkpoints:"},
		{ID: groupCluster, Title: "Clusters:"},
		{ID: groupMeasure, Title: "Measure and check:"},
		{ID: groupHelp, Title: "Help:"},
	} {
		root.AddGroup(&g)
	}

	for i, v := range commands() {
		c := v.newCommand(e)
		c.GroupID = v.group
		if c.Annotations == nil {
			c.Annotations = map[string]string{}
		}
		c.Annotations[helpOrder] = fmt.Sprintf("%02d", i)
		root.AddCommand(c)
	}

	root.SetHelpCommand(newHelpCommand(e))
	root.SetHelpCommandGroupID(groupHelp)
	root.InitDefaultHelpCmd()
	root.CompletionOptions.DisableDefaultCmd = true
	return root
}

// allCommands returns c and all commands below it.
func allCommands(c *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{c}
	for _, child := range c.Commands() {
		all = append(all, allCommands(child)...)
	}
	return all
}

// trackStart wraps RunE of root and all its subcommands, so that it sets *started first.
func trackStart(root *cobra.Command, started *bool) {
	for _, c := range allCommands(root) {
		if run := c.RunE; run != nil {
			c.RunE = func(c *cobra.Command, args []string) error {
				*started = true
				return run(c, args)
			}
		}
	}
}
