package cmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/checkpoint"
	"mp/cmd/cli"
	"mp/data"
	"mp/job"
	"mp/model"
	"mp/ops"
	"mp/worker/train"
)

// weights names a file of weights.
type weights struct{ path, arch string } // arch empty: what the file says

// readNetworks reads networks. It comes before the images, which may take long to unpack and pack.
func readNetworks(files []weights, colours colourFlags) (all []*train.Network, err error) {
	for _, f := range files {
		n, err := train.ReadNetwork(f.path, f.arch)
		if err != nil {
			return nil, err
		}
		if colours.given() {
			n.Images.Mean, n.Images.Std = colours.mean, colours.std
		}
		all = append(all, n)
	}
	return all, nil
}

// tellColours says beside a result which networks got images by ImageNet's mean and standard deviation since nobody knows better: one that was
// trained with others guesses wrong without any other sign.
func tellColours(e *cli.Env, all []*train.Network) {
	for _, n := range all {
		if n.Source != "mp" && n.Images.Mean == nil && !e.Quiet {
			fmt.Fprintf(e.Stderr, "%s does not say how its images were normalised: it got them by ImageNet's mean and standard deviation; --mean and --std name others\n", n.Path)
		}
	}
}

// agree makes the outputs of networks mean the same: first the classes of the images, in their order, then what else the networks
// know. Without classes it is the first network's order. names are those of the outputs; nil where neither files nor images have any.
func agree(all []*train.Network, classes []string) (names []string, err error) {
	names = classes
	for _, n := range all {
		if err := n.Order(classes, names); err != nil {
			return nil, err
		}
		if k := n.Outputs(); n.Classes == nil && len(classes) > 0 && k > 0 && k != len(classes) {
			return nil, fmt.Errorf("%w: %s is a network for %d classes and does not name them; the images are of %d classes", job.ErrConfig, n.Path, k, len(classes))
		}
		if n.Outputs() != all[0].Outputs() || n.Classes != nil && all[0].Classes != nil && !slices.Equal(n.Classes, all[0].Classes) {
			return nil, fmt.Errorf("%w: %s and %s are for different classes: give networks for the same ones", job.ErrConfig, all[0].Path, n.Path)
		}
		if n.Classes != nil {
			names = n.Classes
		}
	}
	return names, nil
}

// colourFlags say how the images were normalised with which a network was trained, where its file does not.
type colourFlags struct{ mean, std []float64 }

func (c *colourFlags) add(f *pflag.FlagSet) {
	f.Float64SliceVar(&c.mean, "mean", nil, "mean of red, green and blue that the network was trained with, as shares of full brightness such as 0.5,0.5,0.5; empty: the file's, else ImageNet's")
	f.Float64SliceVar(&c.std, "std", nil, "standard deviations that belong to --mean, as such shares; empty: the file's, else ImageNet's. Give --mean 0,0,0 --std 1,1,1 for a network that normalises by itself")
}

func (c colourFlags) given() bool { return len(c.mean)+len(c.std) > 0 }

func (c colourFlags) check() error {
	inside := func(v []float64, least float64) bool {
		return len(v) == 3 && !slices.ContainsFunc(v, func(x float64) bool { return !(x >= least && x <= 1) })
	}
	if c.given() && (!inside(c.mean, 0) || !inside(c.std, 1e-6)) {
		return fmt.Errorf("%w: --mean %v --std %v: give both, each three numbers from 0 to 1, and none of --std 0", job.ErrConfig, c.mean, c.std)
	}
	return nil
}

// networkFlags are what `mp evaluate` and `mp predict` have in common: which networks, and how images come to them.
type networkFlags struct {
	checkpoints   []string
	model         string
	conv          string
	mirror        bool
	scale         string // this, interpolation and precision: empty as long as the network decides, see settle
	interpolation string
	precision     string
	batch         int
	seed          uint64
	seeded        bool // seed is given
	epoch         int  // whose random numbers are used
	side          int  // of the images that the network gets, in pixels
	device        string
	threads       int
	colours       colourFlags

	all []*train.Network // once read has read them
}

// archHelp is the help of --model for commands that read files of weights.
func archHelp() string {
	return fmt.Sprintf("architecture, for files that do not name theirs: %s, or the file that the network was exported to; empty: the file's", strings.Join(job.ModelNames(), ", "))
}

func (n *networkFlags) add(c *cobra.Command) {
	f := c.Flags()
	f.StringArrayVar(&n.checkpoints, "checkpoint", nil, "run directory, checkpoint, .safetensors or PyTorch file; several are averaged; needed")
	f.StringVar(&n.model, "model", "", archHelp())
	f.StringVar(&n.conv, "conv", job.ConvLibrary, "implementation of the convolution: library, own")
	f.BoolVar(&n.mirror, "mirror", false, "average the logits over the image and its mirror image")
	f.StringVar(&n.scale, "scale", "", "short side before the centre crop in pixels, or none; empty: as in the validation of the network's run, else none")
	f.StringVar(&n.interpolation, "interpolation", "", "how --scale resizes: nearest, bilinear, bicubic, random; empty: as in that validation, else bilinear")
	f.StringVar(&n.precision, "precision", "", "number format in the forward pass: fp32, tf32, bf16; empty: as in that validation, else fp32")
	n.colours.add(f)
	f.IntVarP(&n.batch, "batch-size", "b", 100, "images per batch")
	f.Uint64Var(&n.seed, "seed", 0, "random seed of --interpolation random; default: the run's, with the numbers of the epoch that the network is of")
	f.StringVar(&n.device, "device", job.DeviceAuto, "cpu, the number of a GPU, or auto")
	f.IntVar(&n.threads, "threads", 0, "CPU threads per operation; 0: one per core")
}

// check refuses invalid options before anything is opened.
func (n *networkFlags) check(c *cobra.Command) error {
	n.seeded = c.Flags().Changed("seed")
	if len(n.checkpoints) == 0 {
		return fmt.Errorf("%w: no network: give --checkpoint a run directory or a file of weights", job.ErrConfig)
	}
	for _, c := range []struct {
		flag, word string
		words      []string
	}{
		{"conv", n.conv, []string{job.ConvLibrary, job.ConvOwn}},
		{"precision", n.precision, []string{job.FP32, job.TF32, job.BF16}},
	} {
		if c.word != "" && !slices.Contains(c.words, c.word) {
			return fmt.Errorf("%w: --%s %q: choose one of %s", job.ErrConfig, c.flag, c.word, strings.Join(c.words, ", "))
		}
	}
	if err := n.colours.check(); err != nil {
		return err
	}
	if n.batch < 1 || n.threads < 0 {
		return fmt.Errorf("%w: --batch-size %d, --threads %d: choose a batch of at least 1 and no negative number of threads", job.ErrConfig, n.batch, n.threads)
	}
	return nil
}

// settle gives the options that nobody gave their values in the validation of a network's run, so that its result is had again.
func (n *networkFlags) settle(by *train.Network) {
	known := by.Images
	n.scale = cmp.Or(n.scale, known.Scale, job.ScaleNone)
	n.interpolation = cmp.Or(n.interpolation, known.Interpolation, "bilinear")
	n.precision = cmp.Or(n.precision, known.Precision, job.FP32)
	n.side = sideFor(by)
	if !n.seeded {
		n.seed, n.epoch = by.Seed, max(by.Epoch-1, 0) // epochs count from 0
	}
}

// networks are opened networks and the names of their outputs.
type networks struct {
	train.Evaluation
	names   []string // may be nil
	outputs int
	by      *train.Network // the first, as its file has it
}

// read reads the networks and looks for the device, before anything that takes long.
func (n *networkFlags) read() error {
	var files []weights
	for _, path := range n.checkpoints {
		files = append(files, weights{path, n.model})
	}
	var err error
	if n.all, err = readNetworks(files, n.colours); err == nil {
		n.device, err = cli.PickDevice(n.device)
	}
	return err
}

// open prepares the networks, which read has read, for images of some classes, nil where they have none; close frees them and the device.
func (n *networkFlags) open(ctx context.Context, classes []string) (e networks, close func(), err error) {
	all := n.all
	names, err := agree(all, classes)
	if err != nil {
		return e, nil, err
	}
	n.settle(all[0])
	threads := n.threads
	if threads == 0 {
		threads = cli.Cores()
	}
	device, err := cli.OpenDevice(n.device, threads)
	if err != nil {
		return e, nil, err
	}
	e = networks{train.Evaluation{Device: device, Mirror: n.mirror}, names, all[0].Outputs(), all[0]}
	close = func() {
		_ = device.Do(context.Background(), func(*ops.Scope) error {
			for _, m := range e.Models {
				m.Free()
			}
			return nil
		})
		device.Close()
	}
	err = device.Do(ctx, func(s *ops.Scope) error {
		s.TF32(n.precision == job.TF32)
		for _, network := range all {
			var run job.Spec // its validation is repeated to the bit
			library := json.Unmarshal(network.Meta.Job, &run) == nil && run.Layers == job.LayersLibrary
			m, err := network.Load(s, model.Options{OwnConv: n.conv == job.ConvOwn, ChannelsLast: true, LibraryLayers: library})
			if err != nil {
				return err
			}
			e.Models = append(e.Models, m)
		}
		return nil
	})
	if err != nil {
		close()
		return e, nil, err
	}
	return e, close, nil
}

// loader delivers the images as the flags say, once the networks are open.
func (n *networkFlags) loader(p data.Images) (*data.Loader, error) {
	return train.NewImages(p, train.ImageConfig{
		Batch: n.batch, Size: n.side, Scale: n.scale, Interpolation: n.interpolation, Seed: n.seed, Epoch: n.epoch, BFloat16: n.precision == job.BF16, ChannelsLast: true,
	})
}

// packsFor are the options with which the run of a network packed its images, so that evaluation finds the same ones; without a run the defaults.
func packsFor(network checkpoint.Meta) cli.PackOptions {
	var spec job.Spec
	if json.Unmarshal(network.Job, &spec) == nil && spec.ImageSize != "" {
		if o, err := cli.PacksFor(spec); err == nil {
			return o
		}
	}
	return cli.PackOptions{Wanted: network.Images.Side}
}

// canStartFrom refuses what a new run cannot begin with, before its images are packed.
func canStartFrom(s job.Spec) error {
	for _, path := range []string{s.Init, s.Resume} {
		if path == "" {
			continue
		}
		state, err := checkpoint.Open(path)
		if err != nil {
			return err
		}
		state.Close()
	}
	return nil
}

// canWeigh refuses weights for other classes than those of the images.
func canWeigh(s job.Spec, root *data.Root) error {
	entries, err := root.Entries(data.Train)
	if s.ClassWeights == "" || err != nil { // there may be a pack without its images
		return nil
	}
	images := make([]int, len(root.Classes()))
	for _, e := range entries {
		images[e.Label]++
	}
	_, err = s.WeightsOf(root.Classes(), images)
	return err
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
		return "", fmt.Errorf("%w: find the images of %s, which its %s calls %q: %w; name them: mp evaluate DATA --checkpoint %[2]s", job.ErrConfig, run, checkpoint.JobFile, spec.Data, err)
	}
	return spec.Data, nil
}
