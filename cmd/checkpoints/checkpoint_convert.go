package checkpoints

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"mp/app/eval/export"
	"mp/cmd/cli"
	"mp/internal/quantity"
	"mp/run/checkpoint"
)

// newConvertCommand returns `mp checkpoint convert`.
func newConvertCommand(e *cli.Env) *cobra.Command {
	var o export.ConvertOptions
	c := &cobra.Command{
		Use:   "convert RUN|FILE OUT",
		Short: "Convert a checkpoint to another format",
		Long: "Convert a checkpoint or run to the format that the name OUT implies: .safetensors (for safetensors.torch.load_file), .pth, .pt or .pth.tar (for " +
			"torch.load), or otherwise a checkpoint directory, the only format that keeps the optimizer state. OUT must not exist.\n\n" +
			"A file gets the weights that `mp evaluate` uses, and a directory gets the last training state.",
		Example: "  mp checkpoint convert checkpoint.pth.tar imported\n  mp checkpoint convert runs/*-first first.safetensors",
		Args:    cli.ExactArgs("FILE", "OUT"),
		RunE: func(c *cobra.Command, args []string) error {
			o.From = args[0]
			o.To = args[1]
			result, err := export.Convert(c.Context(), o)
			if err != nil {
				return err
			}
			return printConverted(e, result)
		},
	}

	c.Flags().StringVar(&o.Weights, "weights", "", checkpoint.WeightsHelp+", or last for a checkpoint directory")
	return c
}

// printConverted prints the result of `mp checkpoint convert`, and warns if the optimizer state was
// dropped.
func printConverted(e *cli.Env, r export.Converted) error {
	// r.Optimizer counts the optimizer tensors that were written.
	if s := r.State; s.OptimizerNote != "" {
		fmt.Fprintf(e.Stderr, "the optimizer state was not converted: %s\n", s.OptimizerNote)
	} else if r.Optimizer < len(s.Optimizer) {
		fmt.Fprintf(e.Stderr, "the optimizer state (%d tensors) was not converted: only a checkpoint directory stores it\n", len(s.Optimizer))
	}
	if r.Selected.Warning != "" {
		fmt.Fprintln(e.Stderr, "warning:", r.Selected.Warning)
	}
	if choice := r.State.DescribeEntries(r.Source, r.State.ModelEntry); choice != "" && r.Selected.Entry == "" {
		fmt.Fprintf(e.Stderr, "warning: %s; --weights selects another\n", choice)
	}

	if e.JSON {
		return e.PrintJSON(r)
	}
	if text := describeWeights(r); text != "" {
		fmt.Fprintln(e.Stdout, "converted", text)
	}
	_, err := fmt.Fprintf(e.Stdout, "%s: %d tensors, %s parameters, %d optimizer tensors, sha256 of weights %s\n",
		r.Checkpoint, r.Tensors, quantity.Thousands(r.Parameters), r.Optimizer, r.SHA256)
	return err
}

// describeWeights describes which weights were converted. It returns "" if the source has only one set of weights.
func describeWeights(r export.Converted) string {
	if r.Weights == "" && !r.UsesEMA {
		return ""
	}

	text := fmt.Sprintf("the %s (%s, %s)", strings.TrimSpace(r.Weights+" weights"),
		quantity.Count(r.Epoch, "epoch"), quantity.Count(r.State.Meta.Step, "step"))
	if r.UsesEMA {
		return text + ", averaged (EMA)"
	}
	return text + ", not averaged"
}
