package cli

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/internal/plain"
)

// NewGroup returns a command that only groups others, such as `mp data`.
func NewGroup(use, short string, children ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{Use: use, Short: short, Args: RejectUnknownCommand, RunE: ShowHelp}
	c.AddCommand(children...)
	return c
}

// ExactArgs requires one argument for each name. Its errors name the missing or expected arguments.
func ExactArgs(names ...string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) == len(names) {
			return nil
		}
		if len(args) < len(names) {
			return fmt.Errorf("missing argument %s", strings.Join(names[len(args):], " "))
		}
		return fmt.Errorf("expected %s, got %d arguments (quote paths that contain spaces)", strings.Join(names, " "), len(args))
	}
}

// AtMostOneArg accepts one optional argument, which errors refer to by name.
func AtMostOneArg(name string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) < 2 {
			return nil
		}
		return fmt.Errorf("expected at most one %s, got %d arguments (quote paths that contain spaces)", name, len(args))
	}
}

// RejectUnknownCommand is the argument validator of a command that only groups others. It rejects any
// argument as an unknown command.
func RejectUnknownCommand(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return UnknownCommand(c, args[0])
}

// UnknownCommand returns the error for a word that is not a subcommand of c. It suggests the counterpart of
// another tool's command, a command of that name one level down, or else the most similar subcommand or name in more.
func UnknownCommand(c *cobra.Command, word string, more ...string) error {
	if advice := translateCommand(word); advice != "" && !c.HasParent() {
		return fmt.Errorf("unknown command %q (%s)", word, advice)
	}

	var names []string
	suggestion := ""
	for _, child := range c.Commands() {
		if !child.Hidden {
			names = append(names, child.Name())
		}
		for _, nested := range child.Commands() {
			if nested.Name() == word && (suggestion == "" || child.Name() == "data") {
				suggestion = child.Name() + " " + word
			}
		}
	}
	if suggestion = cmp.Or(suggestion, plain.Nearest(word, append(names, more...))); suggestion != "" {
		return fmt.Errorf("unknown command %q (did you mean %q?)", word, suggestion)
	}
	return fmt.Errorf("unknown command %q", word)
}

// ValueError replaces the parse error of a duration, which does not mention days.
func ValueError(f *pflag.Flag, err error) error {
	if f.Value.Type() == "duration" {
		return errors.New("expected a duration with a unit, such as 30s, 5m, 11h or 7d")
	}
	return err
}

// ShowHelp is the RunE of a command that only prints its help.
func ShowHelp(c *cobra.Command, _ []string) error { return c.Help() }
