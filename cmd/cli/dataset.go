package cli

import (
	"context"
	"fmt"

	"mp/data"
	"mp/data/pack"
	"mp/job"
	"mp/protocol/mppb"
)

// ImagesOfTheCluster stands for DATA in the specification of a job that takes the images that the workers have.
const ImagesOfTheCluster = "(the workers')"

// Unset lists the options that the user left to the dataset's size.
type Unset struct{ BatchSize, WatchImages bool }

// Fit sets them, and returns a note for the user, or "".
func (u Unset) Fit(s *job.Spec, images data.Labelled) (note string) {
	if u.BatchSize {
		s.SuitBatch(images.Len())
	}
	if u.WatchImages {
		return holdFewer(s, images)
	}
	return ""
}

// Dataset opens the packs of a job, if it can be trained with them, and identifies them by content. Close them. keep is pack.Options.Keep.
func Dataset(ctx context.Context, e *Env, s *job.Spec, unset Unset, keep func(*pack.Pack) bool) (_ *mppb.Dataset, _ []*pack.Pack, err error) {
	packs, err := PacksOfJob(ctx, e, s)
	if err != nil {
		return nil, nil, err
	}
	packs.Keep = keep
	trainPack, valPack, err := packs.OpenBoth(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer func() {
		if err != nil {
			trainPack.Close()
			valPack.Close()
		}
	}()
	if files, err := packs.Data(data.Val); err == nil && files.Side > valPack.Side() && s.Input().ShortSide() != valPack.Side() {
		fmt.Fprintf(e.Human(), "warning: workers resize validation images twice, to --store-size %d and then to %d; `mp evaluate` uses the original files\n", valPack.Side(), s.Input().ShortSide())
	}
	if note := unset.Fit(s, trainPack); note != "" {
		fmt.Fprintln(e.Human(), note)
	}
	if warning := s.DataWarning(trainPack.Data(), len(trainPack.Classes())); warning != "" {
		fmt.Fprintln(e.Stderr, "warning:", warning)
	}
	if _, err := HeldOut(*s, trainPack); err != nil {
		return nil, nil, err
	}
	all := []*pack.Pack{trainPack, valPack}
	extra, err := OpenExtra(ctx, e, *s, trainPack, nil)
	if err != nil {
		return nil, nil, err
	} else if extra != nil {
		all = append(all, extra)
	}
	return Describe(trainPack, valPack, s.Data, extra), all, nil
}

// Describe identifies a job's packs by content. extra is that of --extra-data, and may be nil.
func Describe(trainPack, valPack *pack.Pack, dir string, extra *pack.Pack) *mppb.Dataset {
	d := &mppb.Dataset{
		TrainSha256: fmt.Sprintf("%x", trainPack.Hash()), ValSha256: fmt.Sprintf("%x", valPack.Hash()),
		TrainImages: uint32(trainPack.Len()), ValImages: uint32(valPack.Len()), Classes: uint32(len(trainPack.Classes())), Directory: dir,
		LeftOut: uint32(len(trainPack.Skipped())),
	}
	if extra != nil {
		d.ExtraSha256, d.ExtraImages = fmt.Sprintf("%x", extra.Hash()), uint32(extra.Len())
	}
	return d
}

// holdFewer lets a job whose usual number of images cannot be held out hold a tenth of them out, or as many as there can be, and says so.
func holdFewer(s *job.Spec, images data.Labelled) (note string) {
	usual := s.AdvWatchImages
	if _, err := data.HoldOut(images, usual); err == nil {
		return ""
	}
	for n := images.Len() / 10; n > 0; n /= 2 {
		if _, err := data.HoldOut(images, n); err == nil {
			s.AdvWatchImages = n
			return fmt.Sprintf("using --adv-watch-images %d instead of %d: there are only %d training images", n, usual, images.Len())
		}
	}
	return ""
}

// HeldOut are the training images that a run does not train on. The error says why it cannot train on the others.
func HeldOut(s job.Spec, trainPack *pack.Pack) ([]int32, error) {
	held, err := data.HoldOut(trainPack, s.AdvWatchImages)
	if err != nil {
		return nil, fmt.Errorf("--adv-watch-images: %w", err)
	}
	if s.ClassWeights == "" && s.Sampling != job.SamplingBalanced {
		return held, nil
	}
	images, err := data.CountClasses(trainPack, held)
	if err != nil {
		return nil, err
	}
	if _, err := s.WeightsOf(trainPack.Classes(), images); err != nil {
		return nil, err
	}
	if s.Sampling == job.SamplingBalanced {
		_, err = data.NewBalancedSampler(trainPack, held, s.Seed, s.BatchSize)
	}
	if err != nil {
		return nil, fmt.Errorf("--sampling balanced: %w", err)
	}
	return held, nil
}
