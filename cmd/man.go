package cmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"mp/cmd/cli"
	"mp/internal/glob"
	"mp/internal/outputs"
	"mp/internal/perm"
	"mp/internal/quantity"
	"mp/internal/shell"
)

// newManCommand returns `mp man`.
func newManCommand(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:         "man DIR",
		Short:       "Generate man pages",
		Long:        "Write a man page (section 1) for mp and each of its commands to DIR, which is created if missing.",
		Example:     "  mp man man1\n  man -l man1/mp-train.1",
		Args:        cli.ExactArgs("DIR"),
		Annotations: map[string]string{cli.OutputArgument: "DIR"},
		RunE: func(c *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], perm.Dir); err != nil {
				return fmt.Errorf("create the man page directory: %w", err)
			}

			root := NewRoot(e)
			root.DisableAutoGenTag = true
			addEnvVarsToUsage(root)
			pages, err := writeManPages(c.Context(), root, args[0])
			if err != nil {
				return err
			}

			if e.JSON {
				return e.PrintJSON(map[string]any{"directory": args[0], "pages": len(pages)})
			}
			_, err = fmt.Fprintf(e.Stdout, "%s in %s; read one with: man -l %s\n",
				quantity.Count(len(pages), "page"), args[0], shell.QuotePath(filepath.Join(args[0], "mp.1")))
			return err
		},
	}
}

// writeManPages replaces the pages in dir by those of root and its commands, and returns them.
func writeManPages(ctx context.Context, root *cobra.Command, dir string) (outputs.Parts, error) {
	kind := outputs.Text("a man page of mp", `(\.nh\n)?\.TH "MP[^"]*" "1" "[^"]*" "mp `)
	pages := outputs.Parts{}
	for _, c := range allCommands(root) {
		if c.IsAvailableCommand() {
			pages[strings.ReplaceAll(c.CommandPath(), " ", "-")+".1"] = kind
		}
	}
	if err := pages.Check(ctx, "directory", dir); err != nil {
		return nil, err
	}

	existing, err := glob.In(dir, "mp-*.1")
	if err != nil {
		return nil, err
	}
	earlier := outputs.Parts{}
	for _, path := range existing {
		earlier[filepath.Base(path)] = kind
	}

	header := &doc.GenManHeader{Title: "MP", Section: "1", Source: "mp " + cli.Version(), Manual: "mp"}
	if err := doc.GenManTree(root, header, dir); err != nil {
		return nil, fmt.Errorf("write man pages: %w", err)
	}
	return pages, pages.RemoveStale(ctx, dir, earlier)
}

// addEnvVarsToUsage appends each flag's environment variable to its usage text, for c and all its
// subcommands.
func addEnvVarsToUsage(c *cobra.Command) {
	c.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
		if cli.HasEnvVar(f) {
			f.Usage += " [" + cli.EnvVarName(f.Name) + "]"
		}
	})
	for _, child := range c.Commands() {
		addEnvVarsToUsage(child)
	}
}
