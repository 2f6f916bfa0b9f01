package evaluation

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"mp/app/eval"
	"mp/app/eval/corruption"
	"mp/app/eval/smoothing"
	"mp/cmd/cli"
)

// NewEvaluateCommand returns `mp evaluate`.
func NewEvaluateCommand(e *cli.Env) *cobra.Command {
	var o ensembleFlags
	config := eval.Config{Smoothing: smoothing.DefaultConfig()}
	var corruptions strings.Builder
	for _, c := range corruption.Table() {
		note := ""
		if c.Group == corruption.Extra {
			note = " (not included in all)"
		}
		fmt.Fprintf(&corruptions, "  %-18s %s%s\n", c.Name, c.Summary, note)
	}

	c := &cobra.Command{
		Use:   "evaluate [RUN] [DATA]",
		Short: "Measure accuracy and per-class metrics of a model or an ensemble",
		Long: "Measure accuracy, loss, balanced accuracy, macro F1, AUC and calibration error of a model or an ensemble, and list its worst classes. " +
			"`mp mistakes` lists the misclassified images.\n\nDATA is a dataset, or a run directory without --checkpoint, which evaluates " +
			"the run's best checkpoint on its own dataset.\n\n" +
			"Images are preprocessed as in the run's validation unless flags override that, and classes are matched by name. If DATA has no validation split " +
			"and the model was not trained on it, all of its images are used.\n\n" +
			"--corruptions measures top-1 under the ImageNet-C corruptions, or those of CIFAR-10-C at 32 pixels, at severities 1 to 5. It accepts all, or any of:\n" + corruptions.String() +
			"\n--smoothing certifies L2 radii within which no attack can change the smoothed model's prediction. With --out, repeating an interrupted certification resumes it.",
		Example: "  mp evaluate runs/*-first\n  mp evaluate photos --checkpoint RUN --mirror\n" +
			"  mp evaluate photos --checkpoint RUN --corruptions all --out corrupted\n" +
			"  mp evaluate photos --checkpoint RUN --smoothing 0.25 --images 100\n  mp evaluate photos --checkpoint model.pth --val-size 224 --scale 256",
		Args: func(c *cobra.Command, args []string) error {
			if len(args) == 0 && config.AdversarialFile != "" {
				return nil
			}
			return cli.ExactArgs("RUN or DATA")(c, args)
		},
	}

	f := c.Flags()
	o.addFlags(f)
	o.addDatasetFlags(f)
	o.addSubsetFlags(f)
	f.StringVar(&config.AdversarialFile, "on", "", "evaluate the adversarial images saved by mp attack --save; default: the images of DATA")
	f.IntVar(&config.Images, "images", 0, "number of images, or 0 for all; sampled evenly from DATA")
	f.StringSliceVar(&config.Corruptions, "corruptions", nil, "also evaluate under ImageNet-C corruptions; comma-separated names, or all; default: none")
	f.StringVar(&config.CorruptionsFrom, "corruptions-from", "", "directory of ImageNet-C, CIFAR-10-C or CIFAR-100-C, for --corruptions; default: compute the corruptions")
	f.IntSliceVar(&config.Severities, "severity", []int{1, 2, 3, 4, 5}, "severity levels for --corruptions, 1 to 5")
	smooth := &config.Smoothing
	f.Float64Var(&smooth.Sigma, "smoothing", 0, "certify with randomized smoothing at this noise level (sigma); a standard deviation for pixel values in [0, 1], such as 0.25; 0 disables it")
	f.IntVar(&smooth.SelectionSamples, "smoothing-n0", smooth.SelectionSamples, "noise samples per image for selecting the class, with --smoothing")
	f.IntVar(&smooth.EstimationSamples, "smoothing-n", smooth.EstimationSamples, "noise samples per image for certifying the radius, with --smoothing; more samples certify larger radii, and the paper uses 100000")
	f.Float64Var(&smooth.Alpha, "smoothing-alpha", smooth.Alpha, "probability that a certificate is wrong, with --smoothing")
	f.StringVar(&config.Out, "out", "", "output directory for evaluate.json, classes.csv, plots and images; created if missing; default: write no files")
	f.Lookup("seed").Usage = "random seed for --corruptions and --smoothing, and for --interpolation random, which defaults to the run's seed and the checkpoint's epoch"

	c.RunE = func(c *cobra.Command, args []string) error {
		o.Data = args
		if config.CorruptionsFrom != "" && config.Corruptions == nil {
			return eval.Invalid("--corruptions-from requires --corruptions, such as --corruptions all")
		}

		// host opens devices and datasets for the evaluation.
		host, err := o.validateAndPrepare(c.Context(), e, f)
		if err != nil {
			return err
		}

		config.Options = o.Options
		config.Inference = o.Inference
		config.Checkpoints = o.checkpoints
		result, err := eval.Evaluate(c.Context(), host, config)
		if err != nil {
			return err
		}

		if err := printEvaluation(e, result); err != nil {
			return err
		}
		measuredOnlyCleanImages := config.AdversarialFile == "" && result.Corruptions == nil && result.Smoothing == nil
		if measuredOnlyCleanImages && !e.JSON && o.Classifier == "" {
			suggestErrorAnalysis(e, args[0], o.checkpoints)
		}
		return nil
	}
	return c
}
