package doctor

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"

	"mp/cmd/cli"
	"mp/data"
	"mp/data/layout"
	"mp/data/pack"
	"mp/data/synth"
	"mp/internal/checkpoint"
	"mp/internal/doctor/devicecheck"
	"mp/internal/job"
	"mp/ops"
	"mp/worker"
)

// runComputeChecks implements --compute. It compares a device with the CPU, and two ranks on the
// device with one, and prints the differences. Unless save is empty, it writes the device's results
// to that file. It returns devicecheck.ErrDiffers if a check fails.
func runComputeChecks(ctx context.Context, e *cli.Env, deviceName, save string) error {
	deviceName, err := cli.PickDevice(deviceName)
	if err != nil {
		return err
	}
	device, err := cli.OpenUncheckedDevice(deviceName, 1)
	if err != nil {
		return err
	}
	defer device.Close()
	if text := device.Warning(); text != "" {
		fmt.Fprintln(e.Stderr, "warning:", text)
	}
	host, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: cli.Cores()})
	if err != nil {
		return err
	}
	defer host.Close()
	logRow := func(r devicecheck.Row) {
		if e.Verbose || !r.Passed() {
			fmt.Fprintf(e.Stderr, "%-40s %-32s %8.1e of %.1e  %s\n", r.Group, r.Name, r.Difference, r.Tolerance, r.Error)
		}
	}
	var kept []checkpoint.Tensor
	keep := func(name string, shape []int64, values []float64) {
		narrow := make([]float32, len(values))
		for i, v := range values {
			narrow[i] = float32(v)
		}
		kept = append(kept, checkpoint.FromFloat32s(name, shape, narrow))
	}
	rows, failed := devicecheck.Run(ctx, devicecheck.Config{Device: device, Host: host, OnRow: logRow, Save: keep})
	if len(rows) == 0 {
		return failed
	}
	if save != "" {
		if err := checkpoint.Export(save, &checkpoint.State{Model: kept}); err != nil {
			return err
		}
	}
	if ranks, err := compareRankCounts(ctx, deviceName); err != nil {
		return err
	} else if rows = append(rows, ranks); !ranks.Passed() {
		logRow(ranks)
		failed = cmp.Or(failed, fmt.Errorf("%w: the weights differ between 1 and 2 ranks", devicecheck.ErrDiffers))
	}
	if e.JSON {
		if err := e.PrintJSON(struct {
			Device string            `json:"device"`
			Rows   []devicecheck.Row `json:"rows"`
		}{device.String(), rows}); err != nil {
			return err
		}
		return failed
	}
	if err := writeComputeTable(e.Stdout, rows); err != nil {
		return err
	}
	return failed
}

// writeComputeTable prints one line per group of checks, with the group's worst result.
func writeComputeTable(out io.Writer, rows []devicecheck.Row) error {
	var table [][]string
	for len(rows) > 0 {
		group := rows[0].Group
		n, bad, worst, seconds := 0, 0, rows[0], 0.0
		rest := rows[:0:0]
		for _, r := range rows {
			if r.Group != group {
				rest = append(rest, r)
				continue
			}
			n++
			seconds += r.Seconds
			if !r.Passed() {
				bad++
			}
			if worst.Passed() && (!r.Passed() || r.Difference > worst.Difference) {
				worst = r
			}
		}
		verdict := "ok"
		if bad > 0 {
			verdict = fmt.Sprintf("%d differ", bad)
		}
		limit := "bit-identical"
		if worst.Tolerance > 0 {
			limit = fmt.Sprintf("%.0e", worst.Tolerance)
		}
		table = append(table, []string{
			group, fmt.Sprint(n), fmt.Sprintf("%.1e", worst.Difference), limit, worst.Name, fmt.Sprintf("%.1f", seconds), verdict,
		})
		rows = rest
	}
	return cli.WriteTable(out, []string{"group", ">checks", ">max error", ">tolerance", "worst check", ">seconds", "result"}, table)
}

// compareRankCounts trains with one rank and with two that share the device, and checks that the
// weights are bit-identical. A mismatch (Difference 1) or a training error is reported in the row,
// not as an error.
func compareRankCounts(ctx context.Context, deviceName string) (devicecheck.Row, error) {
	row := devicecheck.Row{Group: "bit-identical on 1 and 2 ranks", Name: "scenenet, 3 steps"}
	dir, err := os.MkdirTemp("", "mp-doctor-")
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
		rankHashes, err := trainWeightHashes(ctx, deviceName, filepath.Join(dir, strconv.Itoa(size)), size, packs)
		if err != nil {
			row.Error = err.Error()
			return row, ctx.Err()
		}
		hashes = append(hashes, rankHashes...)
	}
	if slices.Sort(hashes); hashes[0] != hashes[len(hashes)-1] {
		row.Difference = 1
	}
	return row, nil
}

// trainWeightHashes trains size ranks on one device for three steps and returns the SHA-256 of each
// rank's weights.
func trainWeightHashes(ctx context.Context, deviceName, dir string, size int, packs [2]*pack.Pack) ([]string, error) {
	spec, err := job.Default(job.Spec{Model: job.ModelSceneNet})
	if err != nil {
		return nil, err
	}
	spec.Data, spec.BatchSize, spec.Shards, spec.Threads = dir, 16, 2, 1
	spec.Epochs, spec.Warmup, spec.ImageSize, spec.Pictures = 1, 0, "64", false
	ranks, addresses := make([]*worker.Worker, size), make([]string, size)
	for i := range ranks {
		device, err := cli.OpenDevice(deviceName, 1)
		if err != nil {
			return nil, err
		}
		defer device.Close()
		scratch := filepath.Join(dir, strconv.Itoa(i))
		if err := os.MkdirAll(scratch, 0o700); err != nil {
			return nil, err
		}
		config := worker.Config{Spec: spec, Data: pack.Dataset{Train: packs[0], Val: packs[1]}, Device: device, Directory: scratch, Rank: i, Size: size}
		if ranks[i], err = worker.New(ctx, config); err != nil {
			return nil, err
		}
		defer ranks[i].Close()
		addresses[i] = ranks[i].Address()
	}
	hashes, errs := make([]string, size), make([]error, size)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var all sync.WaitGroup
	for i, r := range ranks {
		all.Go(func() {
			if hashes[i], errs[i] = trainThreeSteps(ctx, r, addresses); errs[i] != nil {
				cancel() // the others would wait for it
			}
		})
	}
	all.Wait()
	return hashes, cmp.Or(errs...)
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
