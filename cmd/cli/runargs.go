package cli

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/internal/badinput"
	"mp/internal/fspath"
	"mp/internal/plain"
	"mp/internal/rundir"
	"mp/internal/shell"
	"mp/run"
)

// RunFlags returns the names of the flags whose values may be runs, in any command.
func RunFlags() []string {
	return []string{"checkpoint", "surrogate", "against", "init", "resume", "teacher", "classifier"}
}

// AcceptRuns lets c take runs by name as well as by path. The root calls it for every command, so a
// command only declares where it takes a run, and its RunE sees paths:
//
//   - An argument that Use calls RUN, as in "verify RUN", "ui [RUN...]" or "export RUN|MODEL OUT".
//   - A flag of RunFlags.
//   - With a --checkpoint flag, a run among the arguments becomes that flag's value. If no argument
//     is left, the run's dataset is the only one.
//
// Names are looked up in the directory of --runs. AcceptRuns adds that flag if c has none.
func (e *Env) AcceptRuns(c *cobra.Command) {
	if !TakesRun(c) {
		return
	}
	if c.Flags().Lookup("runs") == nil {
		c.Flags().String("runs", DefaultRuns, "directory in which runs are looked up by name")
	}

	validate := c.Args
	run := c.RunE
	if validate == nil {
		validate = cobra.ArbitraryArgs
	}
	c.Args = func(c *cobra.Command, args []string) error {
		if err := e.rejectSeveralRuns(c, args); err != nil {
			return err
		}
		err := validate(c, args)
		if err == nil || c.Flags().Lookup("checkpoint") == nil {
			return err
		}
		mayOmitData := len(args) == 0 && c.Flags().Changed("checkpoint")
		mayIncludeRun := len(args) > 1 && validate(c, args[1:]) == nil
		if mayOmitData || mayIncludeRun {
			return nil
		}
		return err
	}

	c.RunE = func(c *cobra.Command, args []string) error {
		args, err := e.resolveRuns(c, slices.Clone(args))
		if err != nil {
			return err
		}
		if err := validate(c, args); err != nil {
			return UsageError{Command: c.CommandPath(), Err: err}
		}
		return run(c, args)
	}
}

// TakesRun reports whether an argument or a flag of c may be a run.
func TakesRun(c *cobra.Command) bool {
	hasFlag := slices.ContainsFunc(RunFlags(), func(name string) bool { return c.Flags().Lookup(name) != nil })
	return hasFlag || findRunArgument(c).index >= 0
}

// CanReplace reports whether path can be suggested for word, a mistyped argument or flag value of c.
// Where c expects a run or a model, a folder of images cannot.
func CanReplace(c *cobra.Command, word, path string) bool {
	expectsModel := slices.ContainsFunc(RunFlags(), func(name string) bool { return slices.Contains(FlagValues(c.Flags().Lookup(name)), word) })
	if arg := findRunArgument(c); arg.index >= 0 && c.Flags().Lookup("checkpoint") == nil {
		isAmongRuns := arg.repeated && slices.Contains(c.Flags().Args(), word)
		expectsModel = expectsModel || c.Flags().Arg(arg.index) == word || isAmongRuns
	}
	return !expectsModel || rundir.Is(path) || isModelPath(path)
}

// RunsDir returns the value of --runs of a command that takes a run.
func RunsDir(c *cobra.Command) string { return c.Flags().Lookup("runs").Value.String() }

// runArgument describes the argument RUN in a command's Use.
type runArgument struct {
	index    int  // -1 if there is none
	repeated bool // RUN...
	onlyRuns bool // no alternative, as RUN|FILE has
}

func findRunArgument(c *cobra.Command) runArgument {
	for i, word := range strings.Fields(c.Use)[1:] {
		if strings.HasPrefix(word, "-") {
			break
		}
		if kinds := strings.Split(strings.Trim(word, "[]."), "|"); slices.Contains(kinds, "RUN") {
			return runArgument{index: i, repeated: strings.Contains(word, "..."), onlyRuns: len(kinds) == 1}
		}
	}
	return runArgument{index: -1}
}

// rejectSeveralRuns fails if the shell has expanded a pattern such as runs/*-first to several runs
// where c takes one. The surplus ones are then among the arguments.
func (e *Env) rejectSeveralRuns(c *cobra.Command, args []string) error {
	runs := slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return !rundir.Is(arg) })
	if len(runs) == 0 || findRunArgument(c).repeated {
		return nil
	}
	for _, name := range RunFlags() {
		for _, value := range FlagValues(c.Flags().Lookup(name)) {
			// With --surrogate A B, B may be meant as the model. A pattern's matches share a name.
			mayBeModel := name != "checkpoint" && c.Flags().Lookup("checkpoint") != nil && !c.Flags().Changed("checkpoint")
			if rundir.Is(value) && (!mayBeModel || e.areMatchesOfPattern(value, runs[0])) {
				return newSeveralRunsError(append([]string{value}, runs...))
			}
		}
	}
	if len(runs) > 1 {
		return newSeveralRunsError(runs)
	}
	return nil
}

// areMatchesOfPattern reports whether two runs have the same name and are adjacent on the command
// line.
func (e *Env) areMatchesOfPattern(first, second string) bool {
	i := slices.Index(e.Args, second)
	return i > 0 && e.Args[i-1] == first && run.Describe(first).Name == run.Describe(second).Name
}

// resolveRuns replaces the names of runs in the flags of c by paths, and returns the arguments for
// its RunE.
func (e *Env) resolveRuns(c *cobra.Command, args []string) ([]string, error) {
	for _, name := range RunFlags() {
		if err := e.resolveRunFlag(c, c.Flags().Lookup(name)); err != nil {
			return nil, err
		}
	}
	if c.Flags().Lookup("checkpoint") != nil {
		return e.moveRunToCheckpoint(c, args)
	}
	if arg := findRunArgument(c); arg.index >= 0 {
		return e.resolveRunArguments(c, arg, args)
	}

	for _, arg := range args {
		isRun := rundir.Is(arg) || !fspath.Exists(arg) && len(run.Find(RunsDir(c), arg)) > 0
		if isRun && c.Flags().Lookup("resume") != nil {
			resume := shell.Command("mp train --resume {}", arg)
			if c.Name() == "submit" {
				resume = shell.Command("mp submit --resume {}", arg)
			}
			return nil, badinput.New(arg + " is a run, not a dataset; to continue it: " + resume)
		}
	}
	return args, nil
}

// resolveRunFlag replaces the names of runs in f, which may be nil.
func (e *Env) resolveRunFlag(c *cobra.Command, f *pflag.Flag) (err error) {
	values := FlagValues(f)
	if len(values) == 0 {
		return nil
	}
	if f.Name == "resume" && values[0] == "auto" {
		return nil
	}
	for i, value := range values {
		if values[i], err = e.FindRun(RunsDir(c), f.Name, value); err != nil {
			return fmt.Errorf("--%s: %w", f.Name, err)
		}
	}
	return replaceFlagValues(f, values)
}

// resolveRunArguments replaces the names of runs in the arguments that arg describes.
func (e *Env) resolveRunArguments(c *cobra.Command, arg runArgument, args []string) ([]string, error) {
	if arg.index >= len(args) {
		return args, nil
	}
	end := arg.index + 1
	if arg.repeated {
		end = len(args)
	}

	var runs []string
	for _, text := range args[arg.index:end] {
		if matches := expandRunPattern(text); arg.repeated && len(matches) > 0 {
			runs = append(runs, matches...)
			continue
		}
		path, err := e.FindRun(RunsDir(c), "", text)
		if err != nil {
			return nil, err
		}
		runs = append(runs, path)
	}

	// A command that takes several runs decides itself whether some may be missing.
	if arg.onlyRuns && !slices.ContainsFunc(runs, fspath.Exists) {
		return nil, badinput.New(runs[0] + ": no such run; `mp runs` lists runs")
	}
	return slices.Concat(args[:arg.index], runs, args[end:]), nil
}

// moveRunToCheckpoint sets --checkpoint to the run among args, and returns the other arguments or,
// if there are none, the run's dataset.
func (e *Env) moveRunToCheckpoint(c *cobra.Command, args []string) ([]string, error) {
	f := c.Flags().Lookup("checkpoint")
	isOnCommandLine := f.Changed && !e.fromEnv[f.Name]
	if i := indexOfRun(c, args); i >= 0 && !isOnCommandLine {
		run, err := e.FindRun(RunsDir(c), "", args[i])
		if err != nil {
			return nil, err
		}
		if err := replaceFlagValues(f, []string{run}); err != nil {
			return nil, err
		}
		args = slices.Delete(args, i, i+1)
	}
	if i := indexOfRun(c, args); i >= 0 {
		return nil, badinput.New(args[i] + " is a run where images are expected; to use several models, repeat --checkpoint")
	}

	if len(args) > 0 {
		if !hasModel(c) && !fspath.Exists(args[0]) {
			return nil, badinput.New(args[0] + ": no such run or dataset; `mp runs` lists runs")
		}
		return args, nil
	}

	for _, run := range FlagValues(f) {
		if !rundir.Is(run) {
			return nil, nil // the command reports the missing argument
		}
		dataset, err := RunDataset(run)
		hasOneDataset := err == nil && (len(args) == 0 || dataset == args[0])
		if !hasOneDataset && c.Flags().Changed("on") { // saved images need none
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		if len(args) > 0 && dataset != args[0] {
			return nil, badinput.New(fmt.Sprintf("the runs were trained on different datasets, %s and %s: pass the one to use", args[0], dataset))
		}
		args = []string{dataset}
		e.warnOfGuessedDataset(c, run, dataset)
	}
	return args, nil
}

// warnOfGuessedDataset warns if the relative path of a run's dataset was resolved in a working directory that has no
// relation to the run, and so may be another project.
func (e *Env) warnOfGuessedDataset(c *cobra.Command, dir, dataset string) {
	spec, _ := run.Spec(dir) // RunDataset has read it
	if filepath.IsAbs(dataset) || dataset != spec.Data {
		return
	}
	contains := func(folder string) bool {
		relative, err := filepath.Rel(fspath.Resolve(folder), fspath.Resolve(dir))
		return err == nil && filepath.IsLocal(relative)
	}
	if !contains(".") && !contains(RunsDir(c)) {
		e.printNote(e.Stderr, plain.Escape(fmt.Sprintf("warning: using %s as the dataset %s of a run that is stored elsewhere; if it is another, pass the right path",
			fspath.Resolve(dataset), dataset)))
	}
}

// indexOfRun returns the index of the argument that names a run, or -1.
func indexOfRun(c *cobra.Command, args []string) int {
	isRunName := func(arg string) bool { return len(run.Find(RunsDir(c), arg)) > 0 }
	i := slices.IndexFunc(args, func(arg string) bool {
		if rundir.Is(arg) {
			return true
		}
		return !fspath.Exists(arg) && (isRunName(arg) || len(expandRunPattern(arg)) > 0)
	})
	if i >= 0 || hasModel(c) {
		return i
	}
	// Only a command that would otherwise lack a model reads a dataset's name as a run's.
	return slices.IndexFunc(args, func(arg string) bool { return !isModelPath(arg) && isRunName(arg) })
}

// hasModel reports whether a flag of c names the model to use.
func hasModel(c *cobra.Command) bool {
	return slices.ContainsFunc([]string{"checkpoint", "model", "pretrained"}, c.Flags().Changed)
}
