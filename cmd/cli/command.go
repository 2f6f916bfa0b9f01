package cli

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/internal/plain"
)

// NewGroup returns a command that only groups others, such as `mp data`.
func NewGroup(use, short string, children ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{Use: use, Short: short, Args: NoSuchVerb, RunE: ShowHelp}
	c.AddCommand(children...)
	return c
}

// ExactArgs wants as many arguments as there are names, and says what they are when they are not there.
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

// AtMostOneArg allows the argument called name to be left out.
func AtMostOneArg(name string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) < 2 {
			return nil
		}
		return fmt.Errorf("expected at most one %s, got %d arguments (quote paths that contain spaces)", name, len(args))
	}
}

// NoSuchVerb refuses arguments of a command that only groups others, and names what might have been meant.
func NoSuchVerb(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return UnknownCommand(c, args[0])
}

// UnknownCommand is the error for a word that is not a subcommand of c. It suggests the nearest subcommand or name in more, or a
// command of that name one level down.
func UnknownCommand(c *cobra.Command, word string, more ...string) error {
	var names []string
	near := ""
	for _, child := range c.Commands() {
		if !child.Hidden {
			names = append(names, child.Name())
		}
		for _, nested := range child.Commands() {
			if nested.Name() == word && (near == "" || child.Name() == "data") {
				near = child.Name() + " " + word
			}
		}
	}
	if near = cmp.Or(near, plain.Nearest(word, append(names, more...))); near != "" {
		return fmt.Errorf("unknown command %q (did you mean %q?)", word, near)
	}
	return fmt.Errorf("unknown command %q", word)
}

// ValueError replaces the error with which a flag of a built-in type rejected a value by what that type expects.
func ValueError(f *pflag.Flag, err error) error {
	switch kind := f.Value.Type(); {
	case kind == "duration":
		return errors.New("expected a duration with a unit, such as 30s, 5m or 11h")
	case !errors.Is(err, strconv.ErrSyntax):
		return err
	case kind == "bool":
		return errors.New("expected true or false")
	case strings.HasPrefix(kind, "float"):
		return errors.New("expected a number")
	case strings.HasPrefix(kind, "uint"):
		return errors.New("expected a non-negative integer")
	}
	return errors.New("expected an integer")
}

func ShowHelp(c *cobra.Command, _ []string) error { return c.Help() }
