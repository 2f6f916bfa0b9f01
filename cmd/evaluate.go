package cmd

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"mp/checkpoint"
	"mp/cmd/cli"
	"mp/eval"
	"mp/eval/corruption"
	"mp/eval/smoothing"
	"mp/internal/shell"
	"mp/job"
)

// newEvaluateCommand returns `mp evaluate`.
func newEvaluateCommand(e *cli.Env) *cobra.Command {
	var o ensembleFlags
	config := eval.Config{Smoothing: smoothing.DefaultConfig()}
	var corruptions strings.Builder
	for _, c := range corruption.Table() {
		note := ""
		if c.Group == corruption.Extra {
			note = "; not in all"
		}
		fmt.Fprintf(&corruptions, "  %-18s %s%s\n", c.Name, c.Summary, note)
	}
	c := &cobra.Command{
		Use:   "evaluate DATA --checkpoint F",
		Short: "Measure top-1, top-5 and loss of one network or an ensemble",
		Long: "Measure top-1, top-5 and loss of one network, or of an ensemble. A network sees the images as in the validation of its run,\n" +
			"unless options say otherwise, and its classes are matched with those of DATA by name. DATA may also be a run's directory,\n" +
			"without --checkpoint: that is its best network on the images that it was trained with. A labelled folder that has no\n" +
			"validation split and that the run was not trained on is evaluated whole.\n\n" +
			"--corruptions measures top-1 on images with noise, blur, bad weather and compression, each from severity 1 to 5, as ImageNet-C\n" +
			"has them: all, or some of\n" + corruptions.String() +
			"--smoothing certifies radii within which no attack changes the answer of the smoothed network.",
		Example: "  mp evaluate runs/20260102-030405-scenenet\n  mp evaluate miniplaces --checkpoint runs/20260102-030405-scenenet --mirror\n" +
			"  mp evaluate miniplaces --checkpoint model_best.pth.tar --scale 144\n" +
			"  mp evaluate miniplaces --checkpoint model_best.pth.tar --corruptions all --images 500 --out corrupted\n" +
			"  mp evaluate miniplaces --checkpoint model_best.pth.tar --smoothing 0.25 --images 100 --out certified",
		Args: cli.ExactArgs("DATA"),
	}
	f := c.Flags()
	o.add(f)
	o.addSplit(f)
	f.StringVar(&config.On, "on", "", "evaluate on the attacked images that attack --save wrote; empty: on those of DATA")
	f.IntVar(&config.Images, "images", 0, "number of images of DATA, taken evenly from the list; 0: all")
	f.StringSliceVar(&config.Corruptions, "corruptions", nil, "also measure on changed images: names of corruptions, separated by commas, or all; empty: none")
	f.IntSliceVar(&config.Severities, "severity", []int{1, 2, 3, 4, 5}, "--corruptions: how strong, in the steps 1 to 5 of ImageNet-C")
	smooth := &config.Smoothing
	f.Float64Var(&smooth.Sigma, "smoothing", 0, "certify radii by randomised smoothing with noise of this standard deviation, for colours of 0 to 1, such as 0.25; 0: do not")
	f.IntVar(&smooth.Choose, "smoothing-n0", smooth.Choose, "--smoothing: noisy copies of an image that choose its class")
	f.IntVar(&smooth.Copies, "smoothing-n", smooth.Copies, "--smoothing: further copies that prove the radius; with more it is larger, the authors take 100000")
	f.Float64Var(&smooth.Alpha, "smoothing-alpha", smooth.Alpha, "--smoothing: share of radii that may be wrong")
	f.StringVar(&config.Out, "out", "", "folder for evaluate.json and, with --corruptions or --smoothing, a curve and pictures, created if missing; empty: none are written")
	f.Lookup("seed").Usage = "random seed of --corruptions and --smoothing (default 0), and of --interpolation random (default the run's, with the numbers of the epoch that the network is of)"
	c.RunE = func(c *cobra.Command, args []string) error {
		o.Data = args
		if run := args[0]; len(o.checkpoints) == 0 && cli.Exists(filepath.Join(run, checkpoint.CheckpointsFolder)) {
			dir, err := dataOf(run)
			if err != nil {
				return err
			}
			o.Data, o.checkpoints = []string{dir}, []string{run}
		}
		host, err := o.parse(e, f)
		if err != nil {
			return err
		}
		config.Options, config.Inference, config.Checkpoints = o.Options, o.Inference, o.checkpoints
		result, err := eval.Evaluate(c.Context(), host, config)
		if err != nil {
			return err
		}
		return printEvaluation(e, result)
	}
	return c
}

// dataOf finds the images that a run was trained with, by its job file.
func dataOf(run string) (string, error) {
	path := filepath.Join(run, checkpoint.JobFile)
	content, err := readJobFile(path)
	if err != nil {
		return "", err
	}
	spec, err := job.Resolve(job.RunFile(path, content))
	if err == nil && !cli.Exists(spec.Data) {
		err = errors.New("they are not there")
	}
	if err != nil {
		return "", fmt.Errorf("%w: find the images of %s, which its %s calls %q: %w; name them: mp evaluate DATA --checkpoint %s", job.ErrConfig, run, checkpoint.JobFile, spec.Data, err, shell.Quote(run))
	}
	return spec.Data, nil
}

func printEvaluation(e *cli.Env, r *eval.Result) error {
	if e.JSON {
		return e.PrintJSON(r)
	}
	fmt.Fprintf(e.Stdout, "images  %6d\ntop-1   %6.2f %%\ntop-5   %6.2f %%\nloss    %6.4f\n", r.Images, r.Top1, r.Top5, r.Loss)
	fmt.Fprintf(e.Stdout, "data    %s\n", r.SplitText(r.Images))
	if len(r.Networks) == 0 {
		fmt.Fprintf(e.Stdout, "input   %s\nweights %s\n", r.Spec, r.WeightsText())
	} else {
		var rows [][]string
		for _, n := range r.Networks {
			rows = append(rows, []string{n.Checkpoint, fmt.Sprintf("%.2f", n.Top1), fmt.Sprintf("%.2f", n.Top5), fmt.Sprintf("%.4f", n.Loss), n.WeightsText(), n.Spec.String()})
		}
		fmt.Fprintln(e.Stdout, "These are the networks' figures together, by the mean of their probabilities. Alone they have:")
		if err := cli.WriteTable(e.Stdout, []string{"network", ">top-1", ">top-5", ">loss", "weights", "input"}, rows); err != nil {
			return err
		}
	}
	if c := r.Corruptions; c != nil {
		heading, rows := c.Table()
		heading[0] = "top-1 by severity"
		for i := range heading[1:] {
			heading[i+1] = ">" + heading[i+1]
		}
		fmt.Fprintln(e.Stdout)
		if err := cli.WriteTable(e.Stdout, heading, rows); err != nil {
			return err
		}
		fmt.Fprintf(e.Human(), "Top-1 is %.1f %% on changed images and %.1f %% on the images as they are.\n", c.Top1, r.Top1)
	}
	if c := r.Smoothing; c != nil {
		fmt.Fprintln(e.Stdout)
		if err := cli.WriteTable(e.Stdout, []string{">L2 radius", ">certified top-1"}, c.Table()); err != nil {
			return err
		}
		fmt.Fprintf(e.Human(), "Smoothed with noise of %g, and %d + %d copies of each image: no class for %.1f %% of the images; a radius is wrong with a probability of at most %g.\n",
			c.Sigma, c.Choose, c.Copies, c.Abstained, c.Alpha)
	}
	return nil
}
