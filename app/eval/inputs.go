package eval

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"mp/data/augment"
	"mp/data/imagenet"
	"mp/data/input"
	"mp/model/network"
	"mp/ops/pixel"
	"mp/run/job"
)

// This file completes each network's input specification: its image size, normalisation and other preprocessing.
// Options take precedence over the network's file, and the file over the dataset.

// applyNormalization applies --mean and --std. With several networks, they apply to those whose
// files specify no normalisation or, if all do, to those that mp did not train. If these networks
// differ in architecture, each should have its own three values.
func (s *Session) applyNormalization(mean, std []float64) error {
	if len(mean) == 0 {
		return nil
	}
	matching := func(match func(Network) bool) (found []*Network) {
		for i, n := range s.Networks {
			if match(n) {
				found = append(found, &s.Networks[i])
			}
		}
		return found
	}

	targets := matching(func(n Network) bool { return n.Input.Mean == nil || len(s.Networks) == 1 })
	if targets == nil {
		targets = matching(func(n Network) bool {
			_, hasJob := n.Job()
			return !hasJob
		})
	}

	var paths []string
	for _, n := range targets {
		paths = append(paths, n.Path)
	}
	perNetwork := len(targets) > 1 && len(mean) == 3*len(targets) && len(std) == len(mean)
	switch {
	case targets == nil:
		if matching(func(n Network) bool { return !n.HasNormalization(mean, std) }) != nil {
			s.AddWarning("--mean and --std apply to none of these models, since each uses the normalization of its run: remove them")
		}
	case !perNetwork && slices.ContainsFunc(targets, func(n *Network) bool { return !sameArchitecture(*n, *targets[0]) }):
		s.AddWarning(fmt.Sprintf("--mean and --std are ambiguous for %s, so all get the same values: if they differ, repeat both flags for each model, "+
			"in this order and with three numbers each, or export the models with mean= and std=", strings.Join(paths, ", ")))
	}

	for i, n := range targets {
		m := mean
		d := std
		if perNetwork {
			m = Row(mean, len(targets), i)
			d = Row(std, len(targets), i)
		}
		if text := n.FormatOverrideWarning(m, d); text != "" {
			s.AddWarning(text)
		} else if len(s.Networks) > 1 {
			s.Note(fmt.Sprintf("--mean %s --std %s apply to %s", input.FormatValues(m), input.FormatValues(d), n.Path))
		}

		if n.Graph.Channels() == 1 && perNetwork {
			m = slices.Compact(slices.Clone(m))
			d = slices.Compact(slices.Clone(d))
		}
		n.Input.Mean = m
		n.Input.Std = d
	}
	return nil
}

func sameArchitecture(a, b Network) bool {
	if a.Graph == nil || b.Graph == nil {
		return a.Graph == b.Graph && a.Arch == b.Arch
	}
	return a.Graph.Text == b.Graph.Text
}

// defaultsToImageNetInput reports whether the network gets ImageNet's standard resize and crop.
func (n Network) defaultsToImageNetInput(o Options) bool {
	allowsStandardScale := o.Scale == "" || o.Scale == strconv.Itoa(imagenet.Resize)
	return n.IsPlainImageNetCheckpoint() && o.Size == 0 && allowsStandardScale
}

// checkConversions checks how each network converts images to 8-bit RGB squares (fit, background,
// pixel range, orientation). A conflict with the pack is an error; a setting that a sample of the image files
// would need causes a warning.
func (s *Session) checkConversions() error {
	var content pixel.Content
	for _, m := range sampleImages(s.Images) {
		file, _ := m.Append(nil) // errors are reported when the image is read
		content = content.Merge(pixel.Survey(file))
	}

	for _, n := range s.Networks {
		c := n.Transform.Input.Conversion
		if len(s.Images) > 0 && s.Images[0].pack != nil {
			p := s.Images[0].pack
			if p.HasOriginalFiles() {
				c.Orientation = ""
			}
			if conflict := c.WithDefaults(input.Conversion{Fit: input.Crop}).Conflict(p.Conversion()); conflict != "" {
				return Invalid("%s was packed with %s as %s needs: use the image files, or pack them again", p.Path(), conflict, n.Path)
			}
		}
		if content.Transparent && c.Background == "" {
			s.warn("%s records no background, so the images' transparency is ignored; --background white composites them", n.Path)
		}
		if content.Has16Bit && content.High < 1<<14 && c.PixelRange == "" {
			s.warn("%s records no pixel range, so 16-bit values up to %d become almost black; scale them with --pixel-range",
				n.Path, content.High)
		}
	}
	return nil
}

// completeInputs sets every network's preprocessing for the images that d describes.
func (s *Session) completeInputs(o Options, d input.DatasetInfo) error {
	for i := range s.Networks {
		n := &s.Networks[i]
		in := n.Input
		fixed := n.FixedSize()
		in.Channels = n.Graph.Channels()
		in.Size = cmp.Or(fixed, in.Size)
		spec, hasJob := n.Job()

		if o.Size != 0 && fixed != 0 && o.Size != fixed {
			return Invalid("--val-size %d: %s supports only %d px images: remove --val-size", o.Size, n.Path, fixed)
		}
		smallImages := s.dataset.classes != nil && input.DefaultSize(d) < input.MiniPlacesSize
		sizeFromFile := fixed == 0 && o.Size == 0
		// Earlier releases wrote the MiniPlaces size into all exported and converted files.
		mayBeOldDefault := in.Size == input.MiniPlacesSize && !hasJob && n.Meta.Images.Channels == 0
		if sizeFromFile && mayBeOldDefault && smallImages {
			s.warn("%s records an input size of %d px, which may just be an older version's default, and the images are smaller: if it was trained at their size, use --val-size %d",
				n.Path, in.Size, input.DefaultSize(d))
		}

		if n.defaultsToImageNetInput(o) && !smallImages {
			in.Size = imagenet.Size
			in.Resize = imagenet.Resize
			s.Note(fmt.Sprintf("%s records no input size: resizing to %d px and cropping %d, as is usual for ImageNet; override with --val-size and --scale",
				n.Path, in.Resize, in.Size))
		} else if n.IsPlainImageNetCheckpoint() && o.Size == imagenet.Size && o.Scale == "" {
			s.warn("%s records no resize before the crop: most ImageNet models need --scale %d", n.Path, imagenet.Resize)
		}

		if in.Size == 0 {
			isFromCourse := n.IsCourseCheckpoint() && !smallImages
			if hasJob || isFromCourse { // a run that stores no size validated at this one
				in.Size = input.MiniPlacesSize
			} else {
				in.Size = input.DefaultSize(d)
				if o.Size == 0 {
					s.Note(fmt.Sprintf("%s records no input size: using %d px, based on the images; override with --val-size", n.Path, in.Size))
				}
			}
		}

		if o.Size != 0 {
			in = in.WithSize(o.Size)
		} else if text := spec.ValSizeWarning(); hasJob && text != "" {
			s.warn("%s: %s", n.Path, text)
		}

		assumesImageNet := n.LacksNormalization()
		if err := network.CheckNormalization(n.Path, n.Arch, in); assumesImageNet && err != nil {
			return err
		}

		in.Interpolation = cmp.Or(o.Interpolation, in.Interpolation)
		in.Conversion = o.Conversion.WithDefaults(in.Conversion)
		in = in.WithDefaults(input.Default(in.Size))
		cropsAgain := o.Scale == "" && d.Uniform && d.ImageSize == in.Size && in.ShortSide() > in.Size
		isInput := cropsAgain && (o.SkipsResizeAtInputSize || s.hasMarkedInputs())
		if o.Scale == job.ScaleNone || isInput {
			in.Resize = 0
		} else if cropsAgain && !s.dataset.isTrainingData {
			s.warn("the images already have the input size of %s, %d px, but it enlarges them to %d px and crops them: if they are cropped already, pass --scale none",
				n.Path, in.Size, in.ShortSide())
		} else if o.Scale != "" {
			var err error
			if in.Resize, err = strconv.Atoi(o.Scale); err != nil {
				return Invalid("--scale %q: expected a size in pixels, or %s", o.Scale, job.ScaleNone)
			}
		}
		if err := in.Validate(); err != nil {
			return fmt.Errorf("%s: %w", n.Path, err)
		}

		if in.PixelRange == input.Auto {
			return Invalid("--pixel-range auto applies to training: give two values, such as 0,4095")
		}
		if assumesImageNet {
			s.Note(n.DescribeDefaultNormalization() + "; override with --mean and --std")
		}

		n.Transform = augment.EvalTransform{Input: in, Seed: n.Meta.Seed, Epoch: max(n.Meta.Epoch-1, 0)}
		if o.Seed != nil {
			n.Transform.Seed = *o.Seed
			n.Transform.Epoch = 0
		}
	}
	return nil
}
