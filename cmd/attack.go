package cmd

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mp/attack"
	"mp/cmd/cli"
	"mp/eval"
	"mp/eval/adversarial"
	"mp/job"
	"mp/protocol/client"
	"mp/protocol/trust"
	"mp/worker/errand"
)

// newAttackCommand returns `mp attack`.
func newAttackCommand(e *cli.Env) *cobra.Command {
	var session sessionFlags
	var o adversarial.Config
	var cluster cli.ClusterFlags
	var attacks []string
	var steps, restarts int
	var targeted, courseTarget string
	var everyStep bool
	var lines []string
	about := attack.About()
	for i, name := range attack.Names() {
		lines = append(lines, fmt.Sprintf("  %-12s %s", name, about[i]))
	}
	c := &cobra.Command{
		Use:   "attack DATA --checkpoint F",
		Short: "Attack a network with adversarial examples and measure its accuracy",
		Long: "attack changes images so slightly that people see no difference, and measures the network's accuracy on them. Attacks work\n" +
			"on pixel values from 0 to 1, before normalisation; only course works in normalised units. Attacks, separated by commas:\n" + strings.Join(lines, "\n") +
			"\n\nDATA is a folder or archive of images, a pack, or one picture. Of an image without a label the network's own answer is\n" +
			"attacked. Options that are not given have the attack's own defaults; eps is 8/255 in linf. With --coordinator a cluster's workers share\n" +
			"the batches; the results are the same as on one device of their kind with the same --threads.",
		Example: "  mp attack photo.jpg --checkpoint runs/20260102-030405-scenenet --attack pgd --eps 1/255 --out attacked\n" +
			"  mp attack miniplaces --checkpoint model_best.pth.tar --attack course,pgd --eps 1/255 --images 500 --out pictures\n" +
			"  mp attack miniplaces --checkpoint robust --attack autoattack --eps 4/255 --images 200 --json\n" +
			"  mp attack miniplaces --checkpoint robust --surrogate natural --attack mifgsm,tifgsm\n" +
			"  mp attack miniplaces --checkpoint robust --attack autoattack --images 0 --coordinator 10.0.0.1:7070\n" +
			"  mp attack miniplaces --checkpoint model_best.pth.tar --attack pgd --eps 1/255 --curve steps --out curves",
		Args: cli.ExactArgs("DATA"),
	}
	f := c.Flags()
	f.Var((*several)(&o.Checkpoints), "checkpoint", "run directory, checkpoint, .safetensors or PyTorch file of the network to measure; given several times: one after another; needed")
	f.StringVar(&o.Surrogate, "surrogate", "", "attack this network instead and measure how well the attack transfers to --checkpoint's; empty: the network that is measured")
	session.add(f)
	session.addFiles(f)
	session.addSplit(f)
	f.StringSliceVar(&attacks, "attack", []string{"course"}, "attacks, see above")
	f.StringVar(&o.Eps, "eps", "", "largest change of a value, such as 8/255; with --norm l2 or l1 the largest norm of the whole change; empty: the attack's default")
	f.IntVar(&steps, "steps", 0, "gradient steps; square: queries")
	f.StringVar(&o.StepSize, "step-size", "", "size of a step, such as 2/255; cw: learning rate; empty: 2.5 eps / steps")
	f.StringVar(&o.Norm, "norm", "", "linf, l2, or l1 for apgd, fab-t, square and autoattack; empty: the attack's default")
	f.IntVar(&restarts, "restarts", 0, "tries from different starting points, of which the best counts; cw: searches for its constant")
	f.StringVar(&o.Loss, "loss", "", "loss that bim, pgd and similar attacks maximise: ce, dlr; empty: the attack's default")
	f.StringVar(&targeted, "targeted", "", "class that the attack aims at, by name or number; "+adversarial.LeastLikely+" or "+adversarial.Random+": one of its own for each image; empty: any wrong class")
	f.StringVar(&courseTarget, "target", "least", "course: label whose loss is used, the least or the most confident: least, most")
	f.BoolVar(&o.FixedTarget, "fixed-target", false, "course: keep the label of the clean image")
	f.BoolVar(&o.Ascend, "ascend", false, "course: increase the loss instead of decreasing it; with the least confident label this is a common mistake")
	f.BoolVar(&everyStep, "every-step", false, "take all steps for every image, even when it is already misclassified: needed for top-5 under attack; the accuracy is the same. So it is with --surrogate, and with --save or --json unless this is false")
	f.BoolVar(&o.SmallestEps, "smallest-eps", false, "also search the smallest eps that suffices for each image, up to --eps: about seven times the work")
	f.StringVar(&o.Shared, "shared", "", "one change for all images instead of one for each: "+attack.Universal+", or "+attack.Patch+", which covers the share --eps of each image; both are learnt on --steps batches of training images and left in --out, as a file that this flag puts on other images; empty: one for each")
	f.IntVar(&o.Images, "images", 500, "number of images to attack: the first, or some of each class where these lie one after another; 0: all")
	f.StringVar(&o.Out, "out", "", "folder for pictures, curves and attack.json, created if missing; empty: none are written")
	f.StringVar(&o.Save, "save", "", "write the attacked images to this .safetensors file, for evaluate --on with other networks, or to this new folder, as PNG files by class; empty: none")
	f.StringVar(&o.Curve, "curve", "", "also measure accuracy at several values of eps or steps and draw the curve to --out: eps, steps; empty: no curve")
	f.StringVar(&o.Points, "points", "", "the values for --curve, separated by commas; default: fractions and multiples of eps, or 1 to 100 steps")
	f.StringVar(&o.Precision, "precision", job.FP32, "number format in the network: fp32, bf16, fp64")
	f.IntVarP(&o.Batch, "batch-size", "b", 50, "images attacked together")
	f.Uint64Var(&o.AttackSeed, "seed", 0, "random seed")
	f.StringVar(&cluster.Coordinator, "coordinator", "", "run the attack on a cluster's workers while they train: coordinators as HOST:PORT, separated by commas; empty: on this machine")
	cli.AddTrustFlags(&cluster.Trust, f, cli.TokenHelp)
	f.DurationVar(&cluster.Wait, "wait", 10*time.Second, "with --coordinator: how long to wait for a leader, and for workers when there are none")
	c.RunE = func(c *cobra.Command, args []string) error {
		host, err := session.host(e)
		if err != nil {
			return err
		}
		session.Data = args
		o.Options, o.WantTop5 = session.Options, e.JSON
		o.Steps, o.Restarts, o.EveryStep = given(f, "steps", steps), given(f, "restarts", restarts), given(f, "every-step", everyStep)
		o.Targeted, o.CourseTarget = given(f, "targeted", targeted), given(f, "target", courseTarget)
		if f.Changed("attack") {
			o.Attacks = append([]string{}, attacks...)
		}
		if cluster.Coordinator != "" {
			if f.Changed("device") {
				return eval.Invalid("--device chooses a device of this machine, but with --coordinator (or MP_COORDINATOR) each worker uses its own: leave one of them out")
			}
			o.Connect = func(ctx context.Context) (errand.CrowdConfig, func(), error) {
				return connectCrowd(ctx, e, &cluster, session.threads)
			}
		}
		result, err := adversarial.Run(c.Context(), host, o)
		if err != nil {
			return err
		}
		return printAttack(e, result, o)
	}
	return c
}

// connectCrowd connects to a cluster whose workers compute an attack.
func connectCrowd(ctx context.Context, e *cli.Env, flags *cli.ClusterFlags, threads int) (c errand.CrowdConfig, disconnect func(), err error) {
	who, err := flags.Identity(ctx, trust.Client, trust.Viewer)
	if err != nil {
		return c, nil, err
	}
	c = errand.CrowdConfig{
		Token: flags.Trust.Secret(who), Dial: client.Dialer(who, trust.Worker), Threads: cmp.Or(threads, cli.Cores()), Wait: flags.Wait, Logger: e.Logger(slog.LevelWarn),
	}
	if c.Client, err = flags.ClientOf(who); err != nil {
		return c, nil, err
	}
	stopRenewal := client.Renew(who, c.Logger)
	return c, func() { stopRenewal(); c.Client.Close() }, nil
}

func printAttack(e *cli.Env, result *adversarial.Result, o adversarial.Config) error {
	if e.JSON {
		return e.PrintJSON(result)
	}
	heading := []string{"attack", "norm", ">eps", ">images", ">clean top-1", ">top-5", ">attacked top-1", ">as 8 bits", ">top-5", ">success", ">queries", ">linf x255", ">l2", ">time"}
	err := writeAttackTable(e, result.Rows, heading, func(r adversarial.Row) []string {
		return []string{
			r.Attack, r.NormText(), adversarial.EpsText(r.Eps), fmt.Sprint(r.Images), fmt.Sprintf("%.1f", r.Clean1), fmt.Sprintf("%.1f", r.Clean5), fmt.Sprintf("%.1f", r.Top1),
			adversarial.PercentText(r.Rounded), adversarial.PercentText(r.Top5), fmt.Sprintf("%.1f %%", r.Success), fmt.Sprintf("%.1f", r.Queries), fmt.Sprintf("%.2f", 255*r.Linf),
			fmt.Sprintf("%.2f", r.L2), cli.Span(time.Duration(math.Round(r.Seconds*1000)) * time.Millisecond),
		}
	})
	if err != nil {
		return err
	}
	for i, path := range o.Checkpoints {
		r := result.Rows[i*len(result.Rows)/len(o.Checkpoints)]
		fmt.Fprintf(e.Stdout, "measured %s: %s\n", path, r.Settings.Text(r.Images))
	}
	if s := result.Rows[0].Settings.SurrogateInfo; s != nil {
		fmt.Fprintf(e.Stdout, "surrogate %s: %s; %s\n", o.Surrogate, s.Spec, s.WeightsText())
	}
	for _, r := range result.Rows {
		if r.Before != "" {
			fmt.Fprintf(e.Stdout, "%s: %s before, %s after\n", r.Attack, r.Before, r.After)
		}
		if r.Median != nil {
			fmt.Fprintf(e.Stdout, "%s: an eps of %s suffices for half of the images that a change is needed for\n", r.Attack, r.MedianText())
		}
	}
	for _, w := range result.Warnings() {
		fmt.Fprintln(e.Stdout, "warning:", w)
	}
	if len(result.Curve) == 0 {
		return nil
	}
	fmt.Fprintln(e.Stdout)
	return writeAttackTable(e, result.Curve, []string{"attack", "norm", ">" + o.Curve, ">top-1", ">top-5"}, func(r adversarial.Row) []string {
		at := adversarial.EpsText(r.Eps)
		if o.Curve == adversarial.CurveSteps {
			at = fmt.Sprint(r.Steps)
		}
		return []string{r.Attack, r.NormText(), at, fmt.Sprintf("%.1f", r.Top1), adversarial.PercentText(r.Top5)}
	})
}

// writeAttackTable prints rows, with a first column for the network if there are several.
func writeAttackTable(e *cli.Env, rows []adversarial.Row, heading []string, format func(adversarial.Row) []string) error {
	var cells [][]string
	for _, r := range rows {
		line := format(r)
		if r.Checkpoint != "" {
			line = append([]string{filepath.Base(r.Checkpoint)}, line...)
		}
		cells = append(cells, line)
	}
	if rows[0].Checkpoint != "" {
		heading = append([]string{"network"}, heading...)
	}
	return cli.WriteTable(e.Stdout, heading, cells)
}
