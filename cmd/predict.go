package cmd

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/data/layout"
	"mp/eval"
	"mp/internal/atomicfile"
)

// newPredictCommand returns `mp predict`.
func newPredictCommand(e *cli.Env) *cobra.Command {
	var o ensembleFlags
	var out string
	var names bool
	var classes int
	c := &cobra.Command{
		Use:   "predict IMAGES --checkpoint F",
		Short: "Write the five most likely classes of every image, in the challenge's format",
		Long: "Write the five most likely classes of every image, most likely first, one line an image. IMAGES is a picture, or several, a\n" +
			"folder of pictures, or a pack. For a folder and a pack a line has the classes' numbers, as the challenge wants them:\n" +
			"test/00000001.jpg 5 60 3 9 10. For pictures, and with --names, it has their names and probabilities, separated by tabs.\n" +
			"Images of other sizes than the network's are scaled at their short side and cropped in the middle. Those that cannot be read are\n" +
			"listed at the end, with exit code 64; the others have their lines.",
		Example: "  mp predict photo.jpg --checkpoint runs/20260102-030405-scenenet\n" +
			"  mp predict miniplaces/images/test --checkpoint runs/20260102-030405-scenenet --mirror --out predictions.txt\n" +
			"  mp predict miniplaces/val.pack --checkpoint model_best.pth.tar",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return fmt.Errorf("want IMAGES: a picture, or several, a folder of pictures, or a pack")
			}
			return nil
		},
	}
	o.add(c.Flags())
	c.Flags().StringVar(&out, "out", "", "file to write to; default: standard output")
	c.Flags().BoolVar(&names, "names", false, "write names and probabilities of classes instead of their numbers; always so for single pictures")
	c.Flags().IntVar(&classes, "classes", 0, "number of classes that the networks must have; 0: as many as they have")
	c.RunE = func(c *cobra.Command, args []string) error {
		o.Data = args
		host, err := o.parse(e, c.Flags())
		if err != nil {
			return err
		}
		result, err := eval.Predict(c.Context(), host, eval.PredictConfig{Options: o.Options, Inference: o.Inference, Checkpoints: o.checkpoints, Classes: classes})
		if err != nil {
			return err
		}
		lines := predictionLines(result.Images, names || slices.ContainsFunc(args, layout.IsPicture))
		if out != "" {
			if err := atomicfile.Write(out, lines, 0o644); err != nil {
				return fmt.Errorf("write predictions: %w", err)
			}
		}
		if e.JSON {
			return cmp.Or(e.PrintJSON(result), result.Unreadable)
		}
		if host.Note(result.Text(len(result.Images))); out == "" {
			_, err = e.Stdout.Write(lines)
		}
		return cmp.Or(err, result.Unreadable)
	}
	return c
}

// predictionLines formats a line for each image: the classes' numbers, or their names and probabilities.
func predictionLines(predictions []eval.Prediction, names bool) []byte {
	var b bytes.Buffer
	for _, p := range predictions {
		b.WriteString(p.Image)
		for i, label := range p.Labels {
			switch {
			case !names:
				fmt.Fprint(&b, " ", label)
			case p.Classes == nil:
				fmt.Fprintf(&b, "\tclass %d %.1f %%", label, 100*p.Probabilities[i])
			default:
				fmt.Fprintf(&b, "\t%s %.1f %%", p.Classes[i], 100*p.Probabilities[i])
			}
		}
		b.WriteByte('\n')
	}
	return b.Bytes()
}
