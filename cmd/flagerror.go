package cmd

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/cmd/cli"
	"mp/cmd/training"
	"mp/internal/plain"
)

// flagSynonyms maps the names that other training scripts use to mp's flags.
func flagSynonyms() map[string]string {
	return map[string]string{
		"learning-rate": "lr", "arch": "model", "output": "out", "output-dir": "out", "amp": "precision", "wd": "weight-decay",
		"epsilon": "eps", "ckpt": "checkpoint", "config": "job", "img-size": "image-size", "input-size": "image-size",
	}
}

// explainFlagError rewrites an error of pflag: it suggests the nearest flag for an unknown one, and names the expected type of an invalid value.
func explainFlagError(c *cobra.Command, err error) error {
	if c.HasSubCommands() && c.Flags().NArg() > 0 { // the flag probably belongs to a mistyped subcommand
		return cmp.Or(c.ValidateArgs(c.Flags().Args()), err)
	}
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		var names []string
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden {
				names = append(names, f.Name)
			}
		})
		typed, _, _ := strings.Cut(cmp.Or(unknown.GetSpecifiedShortnames(), unknown.GetSpecifiedName()), "=")
		suggestion := flagSynonyms()[strings.ReplaceAll(typed, "_", "-")]
		if c.Flags().Lookup(suggestion) == nil {
			suggestion = plain.Nearest(typed, names)
		}
		if suggestion != "" {
			return fmt.Errorf("%w (did you mean --%s?)", err, suggestion)
		}
	}
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		f := invalid.GetFlag()
		if _, isJobOption := cli.PlainValue(f).(*training.OptionValue); isJobOption {
			return fmt.Errorf("--%w", invalid.Unwrap())
		}
		return fmt.Errorf("--%s %s: %w", f.Name, strconv.Quote(invalid.GetValue()), cli.ValueError(f, invalid.Unwrap()))
	}
	return err
}
