package cmd

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/app/eval"
	"mp/cmd/cli"
	"mp/data/layout/naming"
	"mp/internal/fspath"
	"mp/internal/plain"
	"mp/internal/shell"
	"mp/model/hub"
	"mp/run"
	"mp/run/job"
)

// suggestCorrection returns a suffix for the message of a command's error, or "". It names the
// existing path or run that is nearest to a missing one in the message, or the timm model that
// --model probably means, or the way to pass a Hugging Face model, or the flags for NAME=VALUE
// arguments.
func suggestCorrection(c *cobra.Command, err error) string {
	message := err.Error()
	mayBeMistyped := isBadInput(err) || errors.Is(err, fs.ErrNotExist)
	hasSuggestion := strings.HasSuffix(message, "?") || strings.HasSuffix(message, "?)")
	if !mayBeMistyped || hasSuggestion || errors.As(err, &cli.RemedyError{}) {
		return ""
	}

	for _, model := range cli.FlagValues(c.Flags().Lookup("model")) {
		lacksWeights := errors.Is(err, eval.ErrNoCheckpoint)
		if name := job.TimmName(model); name != "" && (lacksWeights || !job.IsBuiltIn(model)) {
			return fmt.Sprintf(" (did you mean --model %s?)", name)
		}
	}
	namesSubcommand := c.HasSubCommands() && c.Flags().NArg() > 0
	if c.Name() == "help" || namesSubcommand {
		return ""
	}
	if advice := suggestFlagsForPairs(c); advice != "" {
		return advice
	}

	words := slices.Clone(c.Flags().Args())
	choices := flagChoices()
	c.Flags().Visit(func(f *pflag.Flag) {
		isText := f.Name == "name" || findCompletion(c, f, choices) != nil
		if !isText || takesPath(f) {
			for _, value := range cli.FlagValues(f) {
				words = append(words, job.SplitPaths(value)...)
			}
		}
	})

	for _, word := range words {
		if word == "" || fspath.Exists(word) || !namesPath(message, filepath.Clean(word)) {
			continue
		}
		if cli.TakesRun(c) && len(run.Find(cli.RunsDir(c), word)) > 0 {
			continue
		}
		if near := nearestPath(word); near != "" && cli.CanReplace(c, word, near) {
			return fmt.Sprintf(" (did you mean %q?)", near)
		}
		if near := nearestRun(c, word); near != "" {
			return fmt.Sprintf(" (did you mean the run %q?)", near)
		}
		if advice := adviseOnHubName(c, word); advice != "" {
			return advice
		}
		if name := job.TimmName(word); name != "" && strings.Contains(c.Use, "MODEL") {
			return fmt.Sprintf(" (did you mean %s?)", name)
		} else if name != "" && c.Flags().Lookup("model") != nil && !c.Flags().Changed("model") {
			return fmt.Sprintf(" (did you mean --model %s?)", name)
		}
	}
	return ""
}

// adviseOnHubName returns a suffix that says how to use a Hugging Face model, if word has the form
// of its name and is the value of a flag that takes only runs and files. Otherwise it returns "".
func adviseOnHubName(c *cobra.Command, word string) string {
	isValueOf := func(name string) bool { return slices.Contains(cli.FlagValues(c.Flags().Lookup(name)), word) }
	if !slices.ContainsFunc([]string{"checkpoint", "init", "surrogate", "against"}, isValueOf) {
		return ""
	}
	owner := filepath.Dir(word)
	isLocalFolder := fspath.Exists(owner) || owner == filepath.Clean(cli.RunsDir(c))
	if isLocalFolder || !hub.IsModel(word) {
		return ""
	}

	isOnlyCheckpoint := slices.Equal(cli.FlagValues(c.Flags().Lookup("checkpoint")), []string{word})
	if c.Flags().Lookup("model") != nil && (isOnlyCheckpoint || isValueOf("init")) {
		return "; if it is a Hugging Face model, pass it as --model instead"
	}
	export := shell.Command("mp export {} model.safetensors", word)
	return "; if it is a Hugging Face model, pass the file that `" + export + "` writes"
}

// namesPath reports whether a message contains path, other than as part of a longer file name.
func namesPath(message, path string) bool {
	pattern, err := regexp.Compile(`(^|[^\pL\pN_-])` + regexp.QuoteMeta(path) + `\.?($|[^\pL\pN_.-])`)
	return err == nil && pattern.MatchString(message)
}

// takesPath reports whether a flag with completions also takes a path.
func takesPath(f *pflag.Flag) bool {
	return slices.Contains(append(cli.RunFlags(), "model", "shared", "class-weights"), f.Name)
}

// nearestPath corrects each missing element of path to the most similar entry of its directory. It
// returns "" if one has no similar entry.
func nearestPath(path string) string {
	path = filepath.Clean(path)
	if fspath.Exists(path) {
		return path
	}
	if filepath.Dir(path) == path {
		return ""
	}
	dir := nearestPath(filepath.Dir(path))
	if dir == "" {
		return ""
	}
	if corrected := filepath.Join(dir, filepath.Base(path)); fspath.Exists(corrected) {
		return corrected
	}

	entries, _ := os.ReadDir(dir) // an unreadable directory has no candidates
	var names, folders []string
	for _, entry := range entries {
		names = append(names, entry.Name())
		if entry.IsDir() {
			folders = append(folders, entry.Name())
		}
	}

	name := nearestName(filepath.Base(path), names)
	if naming.IsImageName(name) && filepath.Ext(path) == "" { // photo means photos rather than photo.jpg
		name = cmp.Or(nearestName(filepath.Base(path), folders), name)
	}
	if name != "" && fspath.Exists(filepath.Join(dir, name)) {
		return filepath.Join(dir, name)
	}
	return ""
}

func nearestRun(c *cobra.Command, word string) string {
	if !cli.TakesRun(c) {
		return ""
	}
	var names []string
	for _, r := range run.List(cli.RunsDir(c)) {
		names = append(names, r.Name, filepath.Base(r.Dir))
	}
	if slices.Contains(names, word) {
		return ""
	}
	return nearestName(word, names)
}

// nearestName returns the name that differs least from word, or "". It tolerates another letter
// case, another extension, and one edit for three characters, up to three edits.
func nearestName(word string, names []string) string {
	stem := func(name string) string { return strings.TrimSuffix(name, filepath.Ext(name)) }
	word = strings.ToLower(word)
	best := ""
	limit := min(len(stem(word))/3, 3) + 1

	for _, name := range names {
		lower := strings.ToLower(name)
		distance := max(len(lower)-len(word), len(word)-len(lower)) // a lower bound, which spares most comparisons
		if distance < limit {
			distance = plain.EditDistance(word, lower)
		}
		if stem(lower) == stem(word) && stem(word) != "" {
			distance = min(distance, 1, limit-1)
		}
		if distance < limit {
			best = name
			limit = distance
		}
	}
	return best
}
