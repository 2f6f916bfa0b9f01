package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"mp/app/launch"
	"mp/cmd/cli"
	"mp/data"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/internal/host"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/worker/packs"
)

// dataSource is the dataset directory given by a worker's --data or a coordinator's --serve-data.
type dataSource struct {
	flag, dir string
	options   launch.PackOptions // used for jobs that specify no dataset
}

// open returns the packs built with d.options, and a Source that builds packs from the same images
// with a job's options. If the directory contains images that d.options cannot read, it prints a
// warning and returns nil packs without an error, since a job's options may read them. The caller
// must close the packs.
func (d dataSource) open(ctx context.Context, e *cli.Env) (local pack.Dataset, source *packs.Source, err error) {
	defer host.LimitGarbage()()

	own := d.options
	own.KeepsOrientation = true // the other workers and running jobs may have these packs
	found, err := cli.FindPacks(ctx, e, d.dir, own)
	if err != nil {
		return local, nil, err
	}

	source = &packs.Source{Name: d.flag + " " + d.dir, Folders: found.Folders, Open: func(ctx context.Context, packing []byte) (pack.Packs, error) {
		options, err := d.jobPackOptions(packing)
		if err != nil {
			return pack.Packs{}, err
		}
		return cli.FindPacks(ctx, e, d.dir, options)
	}}

	if found.Root != nil {
		source.Fallbacks = d.listEarlierReadings(e)
	}

	local.Train, local.Val, err = found.OpenTrainVal(ctx)
	if err == nil {
		err = launch.MarkPacksUsed(d.dir, local.Packs()...)
	}
	// Root lists the dataset's images.
	hasImages := found.Root != nil || layout.NeedsChoices(found.RootErr)
	if errors.Is(err, data.ErrData) && hasImages {
		source.Unreadable = fmt.Errorf("%s: %w", source.Name, err)
		fmt.Fprintf(e.Stderr, "warning: %v\nIt is used only for jobs that are submitted with DATA, and read with their options.\n", source.Unreadable)
	} else if err != nil {
		return local, nil, err
	}
	return local, source, nil
}

// listEarlierReadings returns the packs of d.options under the conventions of each release, for jobs that know only their hashes.
func (d dataSource) listEarlierReadings(e *cli.Env) (readings []func(context.Context) (pack.Packs, error)) {
	for _, legacy := range reading.ListLegacies() {
		for _, prefersTest := range slices.Compact([]bool{!d.options.ReadingOptions().ReservesTest(), true}) {
			options := d.options
			options.IsRecorded = true
			options.Legacy = legacy
			options.PrefersTest = prefersTest
			readings = append(readings, func(ctx context.Context) (pack.Packs, error) { return cli.FindPacks(ctx, e, d.dir, options) })
		}
	}
	return readings
}

// jobPackOptions parses the options with which a job packs its dataset, given as a JSON job.Spec. A
// job must not refer to files outside d.dir, so such paths in --val-data and --labels are replaced
// by this process's own flags. It fails if the flag is not set.
func (d dataSource) jobPackOptions(packing []byte) (launch.PackOptions, error) {
	var spec job.Spec
	if err := json.Unmarshal(packing, &spec); err != nil {
		return launch.PackOptions{}, fmt.Errorf("read the job's packing options: %w", err)
	}
	o, err := launch.PackOptionsFor(spec)
	o.Choices = o.Choices.RelativeTo(d.dir)
	o.IsRecorded = true

	inside := o.Choices.WithoutExternalPaths()
	fromFlags := d.options.Choices
	var missing []string
	if inside.ValData != o.Choices.ValData {
		o.Choices.ValData = fromFlags.ValData
		if fromFlags.ValData == "" {
			missing = append(missing, "--val-data "+filepath.Base(spec.ValData))
		}
	}
	if inside.Labels != o.Choices.Labels {
		o.Choices.Labels = fromFlags.Labels
		if fromFlags.Labels == "" {
			missing = append(missing, "--labels "+filepath.Base(spec.Labels))
		}
	}

	if len(missing) > 0 {
		return o, fmt.Errorf("the job reads files outside that folder, which must be given with it: %s", strings.Join(missing, " "))
	}
	return o, err
}

// startSupplier runs s, which builds packs on demand for a coordinator's unfinished jobs, until
// stop is called.
func startSupplier(ctx context.Context, s *packs.Supplier, jobs func() []*mppb.Job) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		s.Run(ctx, func() (needs []*mppb.Need) {
			for _, j := range jobs() {
				if client.IsActive(j.State) {
					needs = append(needs, &mppb.Need{Job: j.Id, Data: j.Data, Packing: mppb.PackOptions(j.Spec)})
				}
			}
			return needs
		})
	})
	return func() {
		cancel()
		running.Wait()
	}
}
