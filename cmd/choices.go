package cmd

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/app/bench"
	"mp/app/eval/corruption"
	"mp/attack"
	"mp/cmd/cli"
	"mp/data/augment"
	"mp/data/input"
	"mp/deploy"
	"mp/internal/glob"
	"mp/model/explain"
	"mp/run"
	"mp/run/job"
)

// flagChoices returns the values that a shell completes, by the name of a flag or by "COMMAND
// --FLAG", which takes precedence. Job options have theirs in job.Options.
func flagChoices() map[string][]string {
	methods := []string{"all"}
	corruptions := []string{"all"}
	for _, m := range explain.Methods() {
		methods = append(methods, m.Name)
	}
	for _, c := range corruption.Table() {
		corruptions = append(corruptions, c.Name)
	}

	words := strings.Fields
	devices := words("auto cpu cuda")
	return map[string][]string{
		"allreduce": words("auto ring nccl"), "background": words("white black gray none"), "compute": devices, "device": devices,
		"fit": input.Fits(), "interpolation": input.Interpolations(), "model": job.ModelChoices(), "split": words("train val test all"),
		"store": words("auto raw jpeg"), "tls": words("auto on off"), "weights": words("best last raw"), "orientation": input.Orientations(),
		"conv": words("library own"), "precision": words("fp32 tf32 bf16 fp16"), "class-weights": words("balanced"),
		"attack": attack.Names(), "corruptions": corruptions, "explain --method": methods, "severity": words("1 2 3 4 5"),

		"attack --curve": words("eps steps"), "attack --loss": words("ce dlr kl cw"), "attack --norm": words("linf l2 l1"),
		"attack --precision": words("auto fp32 tf32 bf16 fp16 fp64"), "attack --shared": words("universal patch"), "attack --target": words("least most"),
		"attack --targeted": words("least-likely random"), "explain --precision": words("fp32 fp64"),

		"data fetch --dataset": words("miniplaces cifar10 cifar100 mnist"), "data show --recipe": augment.RecipeNames(),
		"data show --split": words("train val test"), "data pack --split": words("train val test"),

		"coordinator --nats": words("embedded none"), "token --role": words("worker client viewer coordinator"),
		"deploy install --overlay": deploy.Overlays(), "deploy install --with": deploy.Components(),
		"deploy render --overlay": deploy.Overlays(), "deploy render --with": deploy.Components(),

		"drill --tls": words("on off"), "drill soak --tls": words("on off"), "drill soak --faults": words("kill stop term leader"),
		"drill --model": job.ModelNames(), "drill soak --model": job.ModelNames(),

		"bench conv --layout": words("channels_last contiguous"), "bench conv --precision": words("fp32 bf16"),
		"bench attack --mode": words("fp32 channels_last bf16 crew"), "bench step --mode": words("fp32 channels_last bf16"),
		"bench attack --strategy": jobChoices("adversarial"), "adv-precision": jobChoices("adv-precision"), "bench ring --what": words("sum shards"),
		"bench fusion --mode": words("channels_last bf16"), "bench predict --mode": words("channels_last bf16"), "bench attack --attack": words("pgd apgd-t"),
		"bench decode --split": words("train val"), "bench loader --split": words("train val"), "bench data --split": words("train val"),
		"bench gpu --only":    bench.ListGPUParts(),
		"bench method --mode": words("fp32 channels_last bf16"),
	}
}

// jobChoices returns the choices of a job option, or nil.
func jobChoices(name string) []string {
	for _, o := range job.Options() {
		if o.Name == name {
			return o.Choices
		}
	}
	return nil
}

// isCompletionRequest reports whether args are those of a shell that asks for completions.
func isCompletionRequest(args []string) bool {
	return slices.Contains(args, cobra.ShellCompRequestCmd) || slices.Contains(args, cobra.ShellCompNoDescRequestCmd)
}

// addCompletions completes the values of the flags of c, and the names of runs.
func addCompletions(c *cobra.Command, choices map[string][]string) {
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if complete := findCompletion(c, f, choices); complete != nil {
			_ = c.RegisterFlagCompletionFunc(f.Name, complete) // fails only if f has one already
		}
	})
	if strings.Contains(c.Use, "RUN") && cli.TakesRun(c) && c.ValidArgsFunction == nil {
		c.ValidArgsFunction = completeRuns
	}
}

// findCompletion returns the function that completes the values of f, or nil.
func findCompletion(c *cobra.Command, f *pflag.Flag, choices map[string][]string) cobra.CompletionFunc {
	if slices.Contains(cli.RunFlags(), f.Name) {
		return completeRuns
	}
	values := f.Annotations[cli.FlagChoices]
	if values == nil {
		values = choices[strings.TrimPrefix(c.CommandPath(), "mp ")+" --"+f.Name]
	}
	if values == nil {
		values = choices[f.Name]
	}
	if values == nil {
		return nil
	}
	return completeChoices(f, values)
}

// completeChoices completes the last item of a comma-separated list. If f also takes a path, the
// shell completes file names when no choice matches.
func completeChoices(f *pflag.Flag, values []string) cobra.CompletionFunc {
	directive := cobra.ShellCompDirectiveNoFileComp
	if takesPath(f) {
		directive = cobra.ShellCompDirectiveDefault
	}
	return func(_ *cobra.Command, _ []string, typed string) (matches []string, _ cobra.ShellCompDirective) {
		earlier := typed[:strings.LastIndex(typed, ",")+1]
		for _, value := range values {
			if strings.HasPrefix(earlier+value, typed) {
				matches = append(matches, earlier+value)
			}
		}
		return matches, directive
	}
}

// completeRuns completes the names of runs. Shells complete file names only if nothing is offered,
// so it offers nothing while a file matches too.
func completeRuns(c *cobra.Command, _ []string, typed string) (names []string, _ cobra.ShellCompDirective) {
	if files, _ := glob.In(".", glob.Quote(filepath.Base(typed))+"*"); typed == "" || len(files) > 0 {
		return nil, cobra.ShellCompDirectiveDefault
	}
	for _, r := range run.List(cli.RunsDir(c)) {
		if strings.HasPrefix(r.Name, typed) && !slices.Contains(names, r.Name) {
			names = append(names, r.Name)
		}
	}
	return names, cobra.ShellCompDirectiveDefault
}
