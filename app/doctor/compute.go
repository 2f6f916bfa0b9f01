package doctor

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"mp/app/doctor/devicecheck"
	"mp/data"
	"mp/data/layout"
	"mp/data/pack"
	"mp/data/synth"
	"mp/internal/host"
	"mp/internal/outputs"
	"mp/internal/perm"
	"mp/internal/tempdir"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/worker"
)

// ComputeOptions configures CheckCompute.
type ComputeOptions struct {
	Device     *ops.Device                 // the device to check, with all of its kernels enabled
	OpenDevice func() (*ops.Device, error) // opens the same device as a worker does, once per rank
	Save       string                      // file for the device's results; empty: none
	Part       devicecheck.Part            // each uses one CPU thread, and the first also compares the ranks
	OnRow      func(devicecheck.Row)       // receives each comparison with the CPU, and that of the ranks if it fails
}

// resultsKind is the kind of ComputeOptions.Save. The names of a model's tensors have dots instead of slashes.
func resultsKind() outputs.Kind {
	isResult := func(name string) bool {
		return strings.HasSuffix(name, "/logits") || strings.HasPrefix(name, "attacks/")
	}
	return outputs.Tensors("a file of results from mp doctor", func(names []string) bool { return slices.ContainsFunc(names, isResult) })
}

// CheckCompute compares a device with the CPU, and two ranks on the device with one. If a check
// fails, it returns the rows together with devicecheck.ErrDiffers.
func CheckCompute(ctx context.Context, o ComputeOptions) ([]devicecheck.Row, error) {
	if err := outputs.Check(ctx, "--save", o.Save, resultsKind()); err != nil {
		return nil, err
	}
	threads := host.Local.Cores()
	if o.Part.Count > 1 {
		threads = 1
	}
	cpu, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: threads})
	if err != nil {
		return nil, err
	}
	defer cpu.Close()

	var kept []checkpoint.Tensor
	keep := func(name string, shape []int64, values []float64) {
		narrow := make([]float32, len(values))
		for i, v := range values {
			narrow[i] = float32(v)
		}
		kept = append(kept, checkpoint.FromFloat32s(name, shape, narrow))
	}

	rows, failed := devicecheck.Run(ctx, devicecheck.Config{Device: o.Device, Host: cpu, Part: o.Part, OnRow: o.OnRow, Save: keep})
	if len(rows) == 0 {
		return nil, failed
	}

	if o.Save != "" {
		if err := checkpoint.Export(o.Save, &checkpoint.State{Model: kept}); err != nil {
			return nil, err
		}
	}

	if o.Part.Index > 0 {
		return rows, failed
	}
	ranks, err := compareRankCounts(ctx, o.OpenDevice)
	if err != nil {
		return nil, err
	}
	rows = append(rows, ranks)
	if !ranks.Passed() {
		o.OnRow(ranks)
		failed = cmp.Or(failed, fmt.Errorf("%w: the weights differ between 1 and 2 ranks", devicecheck.ErrDiffers))
	}
	return rows, failed
}

// compareRankCounts trains with one rank and with two that share the device, and checks that the
// weights are bit-identical. A mismatch (Difference 1) or a training error is reported in the row,
// not as an error.
func compareRankCounts(ctx context.Context, openDevice func() (*ops.Device, error)) (devicecheck.Row, error) {
	row := devicecheck.Row{Group: "bit-identical on 1 and 2 ranks", Name: "scenenet, 3 steps"}
	dir, err := tempdir.New("doctor")
	if err != nil {
		return row, fmt.Errorf("create a directory for images: %w", err)
	}
	defer os.RemoveAll(dir)
	if err := synth.Generate(ctx, synth.Config{Dir: dir, Classes: 4, Train: 48, Val: 4, Seed: 1}); err != nil {
		return row, err
	}

	root, err := layout.OpenMiniPlaces(dir)
	if err != nil {
		return row, err
	}
	var packs [2]*pack.Pack
	for i, split := range []data.Split{data.Train, data.Val} {
		path := pack.Path(dir, split)
		if err := pack.Write(ctx, pack.Config{Root: root, Split: split, Path: path}); err != nil {
			return row, err
		}
		if packs[i], err = pack.Open(path); err != nil {
			return row, err
		}
		defer packs[i].Close()
	}

	var hashes []string
	for size := 1; size <= 2; size++ {
		rankHashes, err := trainWeightHashes(ctx, openDevice, filepath.Join(dir, strconv.Itoa(size)), size, packs)
		if err != nil {
			row.Error = err.Error()
			return row, ctx.Err()
		}
		hashes = append(hashes, rankHashes...)
	}

	slices.Sort(hashes)
	if hashes[0] != hashes[len(hashes)-1] {
		row.Difference = 1
	}
	return row, nil
}

// trainWeightHashes trains size ranks on one device for three steps and returns the SHA-256 of each
// rank's weights.
func trainWeightHashes(ctx context.Context, openDevice func() (*ops.Device, error), dir string, size int, packs [2]*pack.Pack) ([]string, error) {
	spec, err := job.Default(job.Spec{Model: job.ModelSceneNet})
	if err != nil {
		return nil, err
	}

	spec.Data = dir
	spec.BatchSize = 16
	spec.Shards = 2
	spec.Threads = 1
	spec.Epochs = 1
	spec.Warmup = 0
	spec.ImageSize = "64"
	spec.Pictures = false

	ranks := make([]*worker.Worker, size)
	addresses := make([]string, size)
	for i := range ranks {
		device, err := openDevice()
		if err != nil {
			return nil, err
		}
		defer device.Close()
		scratch := filepath.Join(dir, strconv.Itoa(i))
		if err := os.MkdirAll(scratch, perm.PrivateDir); err != nil {
			return nil, err
		}
		config := worker.Config{Spec: spec, Data: pack.Dataset{Train: packs[0], Val: packs[1]}, Device: device, Directory: scratch, Rank: i, Size: size}
		if ranks[i], err = worker.New(ctx, config); err != nil {
			return nil, err
		}
		defer ranks[i].Close()
		addresses[i] = ranks[i].Address()
	}

	hashes := make([]string, size)
	all, ctx := errgroup.WithContext(ctx) // a failure cancels the others, which would wait for that rank
	for i, r := range ranks {
		all.Go(func() (err error) {
			hashes[i], err = trainThreeSteps(ctx, r, addresses)
			return err
		})
	}
	return hashes, all.Wait()
}

// trainThreeSteps joins r to the other ranks, trains, and returns the SHA-256 of its weights.
func trainThreeSteps(ctx context.Context, r *worker.Worker, addresses []string) (string, error) {
	if err := r.Join(ctx, addresses); err != nil {
		return "", err
	}
	for range 3 {
		if _, err := r.Step(ctx); err != nil {
			return "", err
		}
	}
	if _, err := r.AllReduceMax(ctx, 0); err != nil { // a barrier, so that no rank exits early
		return "", err
	}
	return r.Digest()
}
