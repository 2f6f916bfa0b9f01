package cmd

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/data/layout"
	"mp/eval"
	"mp/eval/attribution"
	"mp/explain"
	"mp/job"
)

// newExplainCommand returns `mp explain`.
func newExplainCommand(e *cli.Env) *cobra.Command {
	return explainCommand(e, attribution.DefaultScoring())
}

// explainCommand returns `mp explain` with maps scored in a way of the caller's.
func explainCommand(e *cli.Env, how attribution.Scoring) *cobra.Command {
	var session sessionFlags
	o := attribution.Config{Method: explain.DefaultConfig(), Scoring: how}
	var lines []string
	for _, m := range explain.Methods() {
		lines = append(lines, fmt.Sprintf("  %-20s %s", m.Name, m.Summary))
	}
	c := &cobra.Command{
		Use:   "explain DATA --checkpoint F",
		Short: "Show which pixels a network's predictions depend on",
		Long: "Draw contact sheets: each image, its attribution map, both overlaid, the predicted class and the true one. DATA is a\n" +
			"folder or archive of images, a pack, or one picture. Each map explains the predicted class, or the one that --class names.\n" +
			"--against shows a second network beside the first, such as one trained to resist attacks. Below a map are the smallest and the\n" +
			"largest number that the method found, with their signs. Methods, separated by commas, or all:\n" + strings.Join(lines, "\n"),
		Example: "  mp explain photo.jpg --checkpoint runs/20260102-030405-scenenet\n" +
			"  mp explain miniplaces --checkpoint model_best.pth.tar --images 48 --out maps\n" +
			"  mp explain miniplaces --checkpoint natural --against robust --method saliency,gradcam --out beside\n" +
			"  mp explain photo.jpg --checkpoint model_best.pth.tar --class abbey --method inputxgradient,gradcam\n" +
			"  mp explain miniplaces --checkpoint model_best.pth.tar --method all --scores --images 100 --json",
		Args: cli.ExactArgs("DATA"),
		RunE: func(c *cobra.Command, args []string) error {
			host, err := session.host(e)
			if err != nil {
				return err
			}
			session.Data = args
			if o.Options = session.Options; o.Out == "" && o.Maps == "" && !o.Scores && layout.IsPicture(args[0]) {
				o.Out = eval.Stem(args[0]) + "-explained"
			}
			result, err := attribution.Run(c.Context(), host, o)
			if err != nil {
				return err
			}
			if result.Images > 0 || e.JSON {
				err = printExplained(e, o, result)
			}
			return cmp.Or(err, result.Unreadable)
		},
	}
	f := c.Flags()
	f.Var((*several)(&o.Checkpoints), "checkpoint", "run directory, checkpoint, .safetensors or PyTorch file; given several times: one after another; needed")
	f.StringVar(&o.Against, "against", "", "a second network to show beside the first; empty: none")
	session.add(f)
	session.addFiles(f)
	session.addSplit(f)
	f.StringSliceVar(&o.Methods, "method", []string{"saliency"}, "methods, see above")
	f.StringVar(&o.Class, "class", "", "class to explain in every image and with both networks, by name or number; empty: the one that each network predicts")
	f.IntVar(&o.Images, "images", 48, "number of images to explain: the first, or some of each class where these lie one after another; 0: all")
	f.StringVar(&o.Method.Layer, "layer", "", "gradcam: the layer to explain; default: the last")
	f.StringVar(&o.Out, "out", "", "folder for the contact sheets and explain.json, created if missing; empty: none are written, but for one picture PICTURE-explained")
	f.StringVar(&o.Maps, "maps", "", "also write all attributions to this .safetensors file; they are kept in memory until the end; empty: none")
	f.BoolVar(&o.Scores, "scores", false, "measure how faithful the maps are: deletion, insertion, infidelity, randomised weights")
	f.IntVar(&o.Method.Samples, "samples", o.Method.Samples, "smoothgrad: noisy copies of an image")
	f.Float64Var(&o.Method.Noise, "noise", o.Method.Noise, "smoothgrad: standard deviation of the noise, as a part of the image's range")
	f.IntVar(&o.Method.Steps, "steps", o.Method.Steps, "integratedgradients: points between the mean colour and the image")
	f.Int64Var(&o.Method.Window, "window", o.Method.Window, "occlusion: side of the hidden square in pixels")
	f.Int64Var(&o.Method.Stride, "stride", o.Method.Stride, "occlusion: pixels from one square to the next")
	f.IntVar(&o.Method.Masks, "masks", o.Method.Masks, "rise: masks of an image")
	f.StringVar(&o.Precision, "precision", job.FP32, "numbers: fp32, fp64")
	f.IntVarP(&o.Batch, "batch-size", "b", 32, "images explained together")
	f.Uint64Var(&o.MethodSeed, "seed", 0, "random seed")
	return c
}

func printExplained(e *cli.Env, o attribution.Config, result *attribution.Result) error {
	if e.JSON {
		return e.PrintJSON(result)
	}
	if len(result.Answers) == 1 && len(o.Checkpoints) == 1 {
		a := result.Answers[0]
		fmt.Fprintf(e.Stdout, "%s: %s, %.1f %%\n", a.Image, a.Class, 100*a.Probability)
	}
	heading := []string{"network", "method", ">images", ">seconds"}
	if o.Scores {
		heading = append(heading, ">deletion", ">insertion", ">infidelity", ">randomised")
	}
	heading = append(heading, ">completeness gap")
	var rows [][]string
	number := func(v *float64) string {
		if v == nil {
			return "-"
		}
		return fmt.Sprintf("%.3g", *v)
	}
	for _, r := range result.Rows {
		row := []string{r.Checkpoint, r.Method, fmt.Sprint(r.Images), fmt.Sprintf("%.1f", r.Seconds)}
		if o.Scores {
			var last *float64
			if n := len(r.Randomised); n > 0 {
				last = r.Randomised[n-1].Correlation
			}
			row = append(row, number(r.Deletion), number(r.Insertion), number(r.Infidelity), number(last))
		}
		rows = append(rows, append(row, number(r.Completeness)))
	}
	if err := cli.WriteTable(e.Stdout, heading, rows); err != nil {
		return err
	}
	fmt.Fprintln(e.Stdout, "explained:", result.SplitText(result.Images))
	for i, r := range result.Rows {
		if i == 0 || r.Method == result.Rows[0].Method {
			fmt.Fprintf(e.Stdout, "%s: %s; %s\n", r.Checkpoint, r.Spec, r.WeightsText())
		}
	}
	if len(result.Answers) == 1 {
		if err := printMapStats(e, result.Maps); err != nil {
			return err
		}
	}
	printEmptyMaps(e, result.Maps)
	if o.Scores {
		fmt.Fprintln(e.Human(), "deletion: area under the label's probability as pixels are removed, lower is better; insertion: as they are added, higher is\n"+
			"better; infidelity: squared error of the predicted effect of small noise on the logit, at the best scale, lower is better;\n"+
			"randomised: rank correlation with the maps of the same network with random weights: near 0 is good, near 1 means that the\n"+
			"maps do not depend on what the network has learned")
	}
	if n := len(result.Sheets); n > 0 {
		what := "1 picture: " + result.Sheets[0]
		if n > 1 {
			what = fmt.Sprintf("%d pictures: %s ...", n, result.Sheets[0])
		}
		fmt.Fprintln(e.Human(), what)
	}
	return nil
}

// printMapStats prints the maps of a single image.
func printMapStats(e *cli.Env, maps []attribution.MapStats) error {
	var rows [][]string
	for _, m := range maps {
		rows = append(rows, []string{m.Checkpoint, m.Method, m.Class, fmt.Sprintf("%.1f %%", 100*m.Probability), attribution.Signed(m.Least), attribution.Signed(m.Most), attribution.Signed(m.Sum)})
	}
	fmt.Fprintln(e.Stdout)
	return cli.WriteTable(e.Stdout, []string{"network", "method", "class explained", ">probability", ">smallest", ">largest", ">sum"}, rows)
}

// printEmptyMaps says how many maps show nothing, and why.
func printEmptyMaps(e *cli.Env, maps []attribution.MapStats) {
	counts := map[string]int{}
	for _, m := range maps {
		counts[m.Empty]++
	}
	if n := counts[attribution.Saturated]; n > 0 {
		fmt.Fprintf(e.Human(), "%d of %d maps are empty or only rounding: the network is so sure of the class that its loss has no gradient. Other methods, such as\n"+
			"inputxgradient, and --precision fp64 show more, and so does another --class.\n", n, len(maps))
	}
	if n := counts[attribution.AllZero]; n > 0 {
		fmt.Fprintf(e.Human(), "%d of %d maps are zero everywhere: the method found nothing that speaks for the class.\n", n, len(maps))
	}
}
