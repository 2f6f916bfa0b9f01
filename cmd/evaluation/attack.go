package evaluation

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/app/admin/fetch"
	"mp/app/eval"
	"mp/app/eval/adversarial"
	"mp/app/eval/smoothing"
	"mp/app/grid"
	"mp/attack"
	"mp/attack/measure"
	"mp/attack/remote"
	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/model/hub"
	"mp/protocol/client"
	"mp/protocol/trust"
	"mp/run/job"
)

// attackFlags are the flags of `mp attack`.
type attackFlags struct {
	adversarial.Config
	session  sessionFlags // the flags for the models, dataset and device
	cluster  cli.ClusterFlags
	tracking server.Tracking

	checkOnly, inputsOnly bool

	// These are copied to Config only if set explicitly, since their defaults depend on the attack.
	attacks                []string
	steps, restarts, eot   int
	targeted, courseTarget string // --targeted, and --target of the attack named course
	targetsFile            string // a JSON list for Config.Targets
	everyStep              bool
	originalPixels         bool
}

// NewAttackCommand returns `mp attack`.
func NewAttackCommand(e *cli.Env) *cobra.Command {
	var o attackFlags
	var lines []string
	summaries := attack.Descriptions()
	for i, name := range attack.Names() {
		lines = append(lines, fmt.Sprintf("  %-12s %s", name, summaries[i]))
	}

	c := &cobra.Command{
		Use:   "attack [RUN] [DATA]",
		Short: "Measure a model's accuracy under adversarial attacks",
		Long: "Generate adversarial examples and measure a model's accuracy on them. DATA is a folder or archive of images, a pack, or a single image.\n\n" +
			"Attacks use pixel values in [0, 1], before normalization; only course uses normalized units. Available attacks:\n" + strings.Join(lines, "\n") +
			"\n\n`mp help own-functions` shows how to write your own attack or loss. For an unlabeled image, the model's own prediction is used as the label. " +
			"Unset options use each attack's defaults; norm and eps default to those of the run's training, and otherwise to 8/255 in linf. " +
			"With --coordinator, the attack is a job of the cluster, whose workers share the batches; the results equal those of one device of the same type with the same --threads. " +
			"The output is a summary; --verbose and --json add the success rate, the size of the perturbations, the time and the worst classes.",
		Example: "  mp attack RUN --eps 8/255\n" +
			"  mp attack photo.jpg --checkpoint RUN --attack pgd --eps 1/255 --out attacked\n" +
			"  mp attack photos --checkpoint RUN --attack autoattack --eps 4/255 --images 200\n" +
			"  mp attack RUN --attack autoattack --norm linf,l2,l1 --eps 8/255,0.5,12\n" +
			"  mp attack photos --checkpoint RUN --surrogate OTHER --attack mifgsm,tifgsm\n" +
			"  mp attack photos --checkpoint RUN --attack pgd --curve steps --out curves\n" +
			"  mp attack photos --checkpoint model.pth --attack fgsm,pgd --eps 1/255\n" +
			"  mp attack photos --checkpoint RUN --images 0 --coordinator 10.0.0.1:7070",
		Args: cli.ExactArgs("RUN or DATA"),
	}

	o.addFlags(c.Flags())

	c.RunE = func(c *cobra.Command, args []string) error {
		// prepare downloads a pretrained model if necessary. host opens devices and datasets.
		host, err := o.session.prepare(c.Context(), e, &o.Checkpoints)
		if err != nil {
			return err
		}
		if hub.IsModel(o.Teacher) {
			teacher, err := e.FetchPretrained(c.Context(), o.Teacher, 0)
			if err != nil {
				return fmt.Errorf("--teacher: %w", err)
			}
			o.Teacher = teacher.Path
		}

		o.session.Data = args
		if err := o.complete(e, c.Flags()); err != nil {
			return err
		}

		if o.checkOnly {
			return adversarial.Check(c.Context(), o.Config)
		}
		if o.inputsOnly {
			inputs, err := adversarial.ReadInputs(c.Context(), host, o.Config)
			if err != nil {
				return err
			}
			return e.PrintJSON(inputs)
		}

		result, err := adversarial.Run(c.Context(), host, o.Config)
		if err != nil {
			return err
		}
		return printAttack(e, result, o.Config)
	}
	return c
}

func (o *attackFlags) addFlags(f *pflag.FlagSet) {
	f.Var((*cli.RepeatedString)(&o.Checkpoints), "checkpoint", "run directory or checkpoint file (required without --model); .safetensors and PyTorch files work; repeat the flag to attack several models in turn")
	f.StringVar(&o.Surrogate, "surrogate", "", "generate the examples on this model and measure how they transfer to --checkpoint; default: attack --checkpoint directly")
	o.session.addFlags(f)
	o.session.addModelFlags(f)
	o.session.addDatasetFlags(f)
	o.session.addSubsetFlags(f)

	f.StringSliceVar(&o.attacks, "attack", nil, "comma-separated attacks, such as fast or autoattack; fast is a strong attack for everyday use; --help lists all; FILE.py:NAME is your own attack, and apgd+FILE.py:NAME is apgd with your own loss; default: fast, or pgd with an option that fast lacks")
	f.StringVar(&o.Eps, "eps", "", "perturbation budget, such as 8/255; measured in --norm, with one value for each norm; default: as in the run's training, or the attack's own")
	f.IntVar(&o.steps, "steps", 0, "number of gradient steps, or queries for square; 0 stands for the attack's default")
	f.StringVar(&o.StepSize, "step-size", "", "step size, such as 2/255; one for each norm; the learning rate for cw; default: 2.5 eps / steps")
	f.StringVar(&o.Norm, "norm", "", "linf, l2 or l1, or a comma-separated list for their union; l1 is supported by apgd, fab-t, square, fast and autoattack; default: as in the run's training, or the attack's own")
	f.IntVar(&o.restarts, "restarts", 0, "number of random restarts; for cw, binary search steps for its constant")
	f.StringVar(&o.Loss, "loss", "", "loss maximized by bim, pgd and similar attacks: ce, dlr, kl or cw, the margin between logits, or your own as FILE.py:NAME; default: the attack's own")
	f.StringVar(&o.Hyperparameters, "hyperparameters", "", "arguments of your own attacks and losses, such as kappa=5,decay=0.9; default: those in their definitions")
	f.StringVar(&o.Teacher, "teacher", "", "run, checkpoint or Hugging Face model that your own attack or loss calls as s.teacher; default: none")
	f.BoolVar(&o.OnlySizes, "print-sizes", false, "print the sizes for which mp_trainer traces a function, instead of attacking")
	f.Lookup("print-sizes").Hidden = true
	f.BoolVar(&o.IsStrict, "strict-threat-model", false, "reject attacks that may leave the threat model, as mp_trainer's perturb and benchmark do")
	f.Lookup("strict-threat-model").Hidden = true
	f.BoolVar(&o.originalPixels, "original-pixels", false, "perturb the images before they are resized for the model; they must be squares of one size; on by default if such images are enlarged")

	f.IntVar(&o.eot, "eot", 0, "passes to average for each gradient of a randomized model, such as 20; with --smoothing, noisy copies for each step; 0 stands for the default: 1, or 8 with --smoothing")
	f.Float64Var(&o.Smoothing, "smoothing", 0, "attack the smoothed classifier with this noise level (sigma); a standard deviation for pixel values in [0, 1], such as 0.25; 0 disables it")
	f.IntVar(&o.Votes, "smoothing-n0", smoothing.DefaultConfig().SelectionSamples, "noise samples per image for selecting the class, with --smoothing")

	f.StringVar(&o.targeted, "targeted", "", "target class, by name or index; "+adversarial.LeastLikely+" or "+adversarial.Random+" picks one per image; default: untargeted")
	f.StringVar(&o.targetsFile, "targets-file", "", "JSON list with a target for each image, as mp_trainer writes it")
	f.Lookup("targets-file").Hidden = true
	f.StringVar(&o.courseTarget, "target", "least", "course attack: use the loss of the least or the most confident label: least or most")
	f.BoolVar(&o.FixedTarget, "fixed-target", false, "course attack: keep the label chosen for the clean image")
	f.BoolVar(&o.Ascend, "ascend", false, "course attack: increase the loss instead of decreasing it; a common mistake with the least confident label")
	f.BoolVar(&o.everyStep, "every-step", false, "keep attacking images that are already misclassified; needed for top-5 under attack, and does not change top-1; always on with --surrogate, and "+
		"on by default with --save or --json")
	f.BoolVar(&o.SmallestEps, "smallest-eps", false, "also search for each image's smallest successful eps, up to --eps; takes about seven times as long")
	f.StringVar(&o.Universal, "shared", "", "train one perturbation for all images: "+attack.Universal+" or "+attack.Patch+"; it is trained on --steps batches of training images and saved in --out; pass the saved file to apply it to other images; a patch covers the "+
		"fraction --eps of an image; default: perturb each image separately")

	f.IntVar(&o.Images, "images", 500, "number of images, or 0 for all; takes the first, or some of each class if the dataset is sorted by class")
	f.StringVar(&o.Out, "out", "", "output directory for images, curves and attack.json; created if missing; default: only record the results in the run")
	f.StringVar(&o.Save, "save", "", "save the adversarial images to a .safetensors file or new folder; the file is for mp evaluate --on, the folder gets PNG files by class; of several attacks, the first that succeeds on an image is saved; default: do not save")
	f.StringVar(&o.Curve, "curve", "", "also measure accuracy against eps or steps; plotted in --out and in the run's report; default: no curve")
	f.StringVar(&o.Points, "points", "", "comma-separated values for --curve; 0 gives the clean accuracy; default: fractions and multiples of eps, or 1 to 100 steps")

	f.StringVar(&o.Precision, "precision", measure.Auto, "compute precision: auto, fp32, tf32, bf16, fp16 or fp64; auto searches in tf32 on GPUs that have it, "+
		"and predicts in fp32; the others apply to every pass")
	f.BoolVar(&o.Graphs, "cuda-graphs", true, "capture pgd and similar attacks as CUDA graphs; does not affect the results; with --coordinator, each worker's own flag applies")
	f.IntVarP(&o.Batch, "batch-size", "b", 50, "images per batch")
	f.Uint64Var(&o.AttackSeed, "seed", 0, "random seed")
	f.StringVar(&o.GPULayers, "gpu-layers", job.LayersTuned, "GPU kernels, as in mp train: library or tuned, which round differently; fused is another name of tuned")
	f.Lookup("gpu-layers").Annotations = map[string][]string{cli.FlagChoices: job.GPULayersChoices()}
	f.BoolVar(&o.SkipGPUCheck, "skip-gpu-check", false, job.SkipGPUCheckHelp)

	f.StringVar(&o.cluster.Coordinator, "coordinator", "", "run the attack on a cluster's workers, also while they train; comma-separated coordinator addresses as HOST:PORT; default: run locally")
	cli.AddCredentialFlags(&o.cluster.Trust, f, cli.TokenHelp)
	f.DurationVar(&o.cluster.Wait, "wait", 10*time.Second, "with --coordinator, how long to wait for a leader and for workers")
	cli.AddMLflowFlags(f, &o.tracking)

	f.StringVar(&o.Request, grid.RequestFlag, "", "hash of the flags of a grid's attack, with which the run records the result")
	f.BoolVar(&o.checkOnly, grid.CheckFlag, false, "validate the flags of a grid's attack and exit")
	f.BoolVar(&o.inputsOnly, grid.InputsFlag, false, "print the hashes of the inputs of a grid's attack and exit")
	for _, name := range []string{grid.RequestFlag, grid.CheckFlag, grid.InputsFlag} {
		f.Lookup(name).Hidden = true
	}
}

// complete fills in the parts of Config that depend on which flags were set. With --coordinator it
// sets Connect, so that the attack runs on a cluster.
func (o *attackFlags) complete(e *cli.Env, f *pflag.FlagSet) error {
	o.Options = o.session.Options
	o.WantTop5 = e.JSON
	o.Images = o.session.resolveImageCount(f, o.Images)
	o.RunPython = func(ctx context.Context, packages []string, module string, args ...string) error {
		return e.RunPython(ctx, "", packages, module, args...)
	}

	o.Steps = explicitValue(f, "steps", o.steps)
	o.Restarts = explicitValue(f, "restarts", o.restarts)
	if o.eot != 0 {
		o.EOT = &o.eot
	}
	o.EveryStep = explicitValue(f, "every-step", o.everyStep)
	o.OriginalPixels = explicitValue(f, "original-pixels", o.originalPixels)
	o.Targeted = explicitValue(f, "targeted", o.targeted)
	o.CourseTarget = explicitValue(f, "target", o.courseTarget)
	if o.targetsFile != "" {
		text, err := os.ReadFile(o.targetsFile)
		if err = cmp.Or(err, json.Unmarshal(text, &o.Targets)); err != nil {
			return eval.Invalid("--targets-file: %v", err)
		}
		o.Targeted = new(adversarial.PerImage)
	}

	if !slices.Contains(job.GPULayersChoices(), o.GPULayers) {
		return eval.Invalid("--gpu-layers %q: must be %s, %s or %s", o.GPULayers, job.LayersFused, job.LayersLibrary, job.LayersTuned)
	}
	if f.Changed("attack") {
		o.Attacks = append([]string{}, o.attacks...)
	}

	if err := cli.CompleteTracking(e, &o.tracking); err != nil {
		return err
	}
	o.OnRecorded = func(ctx context.Context, dir string) error {
		o.tracking.SendResults(ctx, dir, e.Stderr)
		return nil
	}

	if o.cluster.Coordinator == "" {
		return nil
	}
	if f.Changed("device") {
		return eval.Invalid("--device cannot be used with --coordinator (or MP_COORDINATOR): each worker uses its own device")
	}
	o.OnRecorded = func(ctx context.Context, dir string) error {
		o.tracking.SendResults(ctx, dir, e.Stderr)
		return fetch.UploadResults(ctx, o.cluster.Target, "", dir)
	}
	o.Connect = func(ctx context.Context) (remote.Cluster, func(), error) {
		return connectCluster(ctx, e, &o.cluster, o.session.threads)
	}
	return nil
}

// connectCluster connects to the cluster whose workers will run the attack.
func connectCluster(ctx context.Context, e *cli.Env, flags *cli.ClusterFlags, threads int) (c remote.Cluster, disconnect func(), err error) {
	identity, err := flags.Identity(ctx, trust.Client, trust.Viewer)
	if err != nil {
		return c, nil, err
	}
	c = remote.Cluster{Threads: cmp.Or(threads, cli.Cores()), Wait: flags.Wait, Logger: e.Logger(slog.LevelWarn)}
	if c.Client, err = flags.ClientOf(identity); err != nil {
		return c, nil, err
	}
	stopRenewal := client.StartRenewal(identity, c.Logger)
	disconnect = func() {
		stopRenewal()
		c.Client.Close()
	}
	return c, disconnect, nil
}
