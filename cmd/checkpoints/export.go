package checkpoints

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"mp/app/eval/export"
	"mp/cmd/cli"
	"mp/data/input"
	"mp/internal/plain"
	"mp/internal/quantity"
	"mp/run/checkpoint"
)

// NewExportCommand returns `mp export`.
func NewExportCommand(e *cli.Env) *cobra.Command {
	var python string
	o := export.Options{
		FetchModel: e.FetchPretrained,
		Python: func(ctx context.Context, packages []string, module string, args ...string) error {
			return e.RunPython(ctx, python, packages, module, args...)
		},
		Note: func(text string) {
			if !e.Quiet {
				fmt.Fprintln(e.Stderr, plain.Escape(text))
			}
		},
		Warn: func(text string) { fmt.Fprintln(e.Stderr, "warning:", plain.Escape(text)) },
	}

	c := &cobra.Command{
		Use:   "export RUN|MODEL OUT",
		Short: "Export a model to ONNX, PyTorch or Hugging Face format",
		Long: "Export a run's best weights with their class names and preprocessing. MODEL is a checkpoint or a Hugging Face name.\n\n" +
			"The name OUT selects the format: .onnx, .pt2 (torch.export), .safetensors (for mp_trainer.load), or no extension for a folder that timm or " +
			"transformers loads, if the model came from them. OUT must not exist. .onnx needs the Python packages torch, onnx and onnxscript, and .pt2 needs torch.\n\n" +
			"If the library that loads OUT is installed, its results are compared with those of `mp predict --precision fp32`, and OUT is removed if they differ.",
		Example: "  mp export runs/*-first model.onnx\n  mp export runs/*-dinov2-small my-dinov2",
		Args:    cli.ExactArgs("MODEL", "OUT"),
		RunE: func(c *cobra.Command, args []string) error {
			o.Path = args[0]
			o.Out = args[1]
			result, err := export.Model(c.Context(), o)
			if err != nil {
				return err
			}
			return printExported(e, result)
		},
	}

	c.Flags().StringVar(&o.Weights, "weights", "", checkpoint.WeightsHelp)
	c.Flags().StringVar(&o.Arch, "model", "", "architecture, if the checkpoint does not record it; default: from the checkpoint")
	cli.AddInputFlags(c.Flags(), &o.Input)
	c.MarkFlagsRequiredTogether("mean", "std")
	c.Flags().IntVar(&o.Size, "val-size", 0, "input size in pixels, keeping the model's crop ratio; 0 uses the model's input size")
	c.Flags().IntVar(&o.Opset, "opset", 0, "version number of the ONNX operator set, from 11; the file gets the oldest IR version that has it; 0 uses PyTorch's default")
	c.Flags().BoolVar(&o.EndToEnd, "end-to-end", false, "put the normalization and softmax into an .onnx or .pt2 graph, which then maps pixel values in [0, 1] to probabilities")
	c.Flags().StringVar(&python, "python", "", "Python interpreter with torch; default: the one that mp is installed in, else python3")
	return c
}

// printExported prints the written file, the model's classes and input specification, and the
// Python expression (r.Load) that loads the file.
func printExported(e *cli.Env, r export.Result) error {
	if e.JSON {
		return e.PrintJSON(r)
	}

	outputs := quantity.Count(r.Network.Outputs(), "class")
	in := r.Network.Transform.Input
	switch r.Network.Output {
	case checkpoint.OutputFeatures:
		outputs = "features without a head"
	case checkpoint.OutputRegression:
		outputs = quantity.Count(r.Network.Outputs(), "regression value")
	case checkpoint.OutputSigmoid:
		outputs += ", scored with a sigmoid"
	}

	var b strings.Builder
	fmt.Fprintf(&b, "wrote %s: %s, %s\ninput: %s\n", r.Out, r.WeightsText(), outputs, in)
	if r.EndToEnd {
		fmt.Fprintf(&b, "the graph normalizes pixel values in [0, 1] itself, and returns %s\n", r.Output)
	}
	if r.Format == "folder" && in.Canonical().Background == input.White {
		b.WriteString("composite transparent images on a white background first: timm and transformers' pipelines drop the alpha channel\n")
	}
	if r.Check != nil {
		fmt.Fprintf(&b, "checked with %s: its %s differ from those of mp predict in fp32 by at most %.1e\n", r.Check.Library, r.Output, r.Check.Difference)
	}
	fmt.Fprintf(&b, "load it with %s\n", r.Load)
	_, err := io.WriteString(e.Human(), b.String())
	return err
}
