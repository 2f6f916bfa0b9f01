package cmd

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/cmd/cli"
	"mp/test/cmdtest"
)

const (
	olderFirst  = "runs/20260101-000000-first"
	newestFirst = "runs/20260102-000000-first-2" // started in the same second as another
	namedFirst2 = "runs/20260103-000000-first-2"
	namedPhotos = "runs/20260101-000000-photos"
)

// chdirToRuns changes to a directory with the dataset photos and several runs.
func chdirToRuns(t *testing.T) {
	t.Helper()
	t.Chdir(t.TempDir())
	names := map[string]string{
		olderFirst: "first", "runs/20260102-000000-first": "first", newestFirst: "first", namedFirst2: "first-2", namedPhotos: "photos",
		"elsewhere/renamed": "moved",
	}
	for dir, name := range names {
		if err := os.MkdirAll(filepath.Join(dir, "checkpoints"), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "job.yaml"), []byte("data: photos\nname: "+name+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Mkdir("photos", 0o755); err != nil {
		t.Fatal(err)
	}
}

// runPlace is an argument or a flag of a command that takes a run.
type runPlace struct {
	command *cobra.Command
	flag    string // empty for an argument
}

// listRunPlaces returns every argument and flag that takes a run.
func listRunPlaces() (all []runPlace) {
	for _, c := range listCommands() {
		if cli.TakesRun(c) && (strings.Contains(c.Use, "RUN") || c.Flags().Lookup("checkpoint") != nil) {
			all = append(all, runPlace{c, ""})
		}
		for _, name := range cli.RunFlags() {
			if c.Flags().Lookup(name) != nil {
				all = append(all, runPlace{c, name})
			}
		}
	}
	return all
}

// commandLine puts runs in the place, as a shell does, and adds the other required arguments.
func (p runPlace) commandLine(runs ...string) []string {
	switch {
	case p.flag != "":
		return slices.Concat([]string{"photos", "--" + p.flag}, runs)
	case strings.HasSuffix(p.command.Use, " OUT"):
		return append(runs, "out")
	}
	return runs
}

// received returns the run that the command's own code sees.
func (p runPlace) received(i invocation) string {
	switch {
	case p.flag != "":
		return i.flag(p.flag)
	case p.command.Flags().Lookup("checkpoint") != nil:
		return i.flag("checkpoint")
	}
	return i.args[0]
}

func TestEveryCommandTakesARunByPathOrName(t *testing.T) {
	chdirToRuns(t)
	places := listRunPlaces()
	if len(places) < 19 {
		t.Errorf("found only %d arguments and flags that take a run", len(places))
	}
	for _, p := range places {
		for _, c := range []struct{ text, runs, want, note string }{
			{text: olderFirst, want: olderFirst},
			{text: "first", want: newestFirst, note: "run first: " + newestFirst + ", the newest of 3 with this name\n"},
			{text: "first-2", want: namedFirst2, note: "run first-2: " + namedFirst2 + "\n"},
			{text: filepath.Base(olderFirst), want: olderFirst, note: olderFirst},
			{text: "photos", want: namedPhotos, note: namedPhotos}, // also the dataset's name
			{text: "runs/*-photos", want: namedPhotos},
			{text: "moved", runs: "elsewhere", want: "elsewhere/renamed", note: "elsewhere/renamed"},
		} {
			env := map[string]string{"MP_RUNS": c.runs}
			if p.flag == "surrogate" || p.flag == "against" || p.flag == "teacher" {
				env["MP_CHECKPOINT"] = olderFirst
			}
			line := p.commandLine(c.text)
			got, err := invoke(p.command, env, line...)
			if err != nil || p.received(got) != c.want || !strings.Contains(got.stderr, c.note) {
				t.Errorf("%s %v: got %v, %q, %v; want %s and %q", p.command.CommandPath(), line, got.args, got.stderr, err, c.want, c.note)
			}
		}
	}
}

func TestEveryCommandReportsSeveralMatches(t *testing.T) {
	chdirToRuns(t)
	matches := []string{olderFirst, "runs/20260102-000000-first"}
	for _, p := range listRunPlaces() {
		for _, runs := range [][]string{matches, {"runs/*-first"}} {
			got, err := invoke(p.command, nil, p.commandLine(slices.Clone(runs)...)...)
			if p.flag == "" && regexp.MustCompile(`RUN]?\.\.\.`).MatchString(p.command.Use) {
				if err != nil || !slices.Equal(got.args, matches) {
					t.Errorf("%s %v: got %v, %v; want both runs", p.command.CommandPath(), runs, got.args, err)
				}
				continue
			}
			if err == nil {
				t.Errorf("%s %v: accepted", p.command.CommandPath(), p.commandLine(runs...))
				continue
			}
			cmdtest.WantAll(t, err.Error(), "2 runs match", matches[0], matches[1], "the name first for the newest")
		}
	}
}

func TestRunAmongImagesBecomesTheCheckpoint(t *testing.T) {
	chdirToRuns(t)
	for _, c := range listCommands() {
		if c.Flags().Lookup("checkpoint") == nil {
			continue
		}
		for _, line := range []string{"first", "first photos", "photos first", "--checkpoint first", "photos " + newestFirst} {
			// The command line takes precedence over the environment.
			got, err := invoke(c, map[string]string{"MP_CHECKPOINT": olderFirst}, strings.Fields(line)...)
			if err != nil || got.flag("checkpoint") != newestFirst || !slices.Equal(got.args, []string{"photos"}) {
				t.Errorf("%s %s: got %v with --checkpoint %s, %v", c.CommandPath(), line, got.args, got.flag("checkpoint"), err)
			}
		}
		for line, want := range map[string]string{"first first-2": "repeat --checkpoint", "first --checkpoint first-2": "repeat --checkpoint", "third": "no such run"} {
			if _, err := invoke(c, nil, strings.Fields(line)...); exitCode(err) != 64 || !strings.Contains(err.Error(), want) {
				t.Errorf("%s %s: got %v, want %q", c.CommandPath(), line, err, want)
			}
		}
	}
	for line, want := range map[string]string{"train first": "mp train --resume first", "verify third": "third: no such run"} {
		if code, _, stderr := cmdtest.Run(strings.Fields(line)...); code != 64 || !strings.Contains(stderr, want) {
			t.Errorf("mp %s: exit code %d, %q; want 64 and %q", line, code, stderr, want)
		}
	}
}

// A command or flag whose help offers a run has declared it, so that it gets the shared rules.
func TestRunsInHelpAreDeclared(t *testing.T) {
	takesRun := regexp.MustCompile(`^(a )?run (directory|or)\b`)
	for _, c := range listCommands() {
		for line := range strings.Lines(c.Example) {
			isOwnExample := !c.HasSubCommands() && strings.Contains(line, c.CommandPath()+" ")
			if isOwnExample && regexp.MustCompile(` (runs/\*|RUN\b)`).MatchString(line) && !cli.TakesRun(c) {
				t.Errorf("%s takes a run in %q: call the argument RUN in Use", c.CommandPath(), line)
			}
		}
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if takesRun.MatchString(f.Usage) && !slices.Contains(cli.RunFlags(), f.Name) {
				t.Errorf("%s --%s takes a run: add it to cli.RunFlags", c.CommandPath(), f.Name)
			}
		})
	}
}
