package bench

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"image"
	"image/jpeg"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"mp/internal/glob"
	"mp/internal/host"
	"mp/internal/rundir"
	"mp/run/metrics"
)

// This file times what a GPU waits for: the start of a command, and the loader.

// timeStart returns the seconds from `mp train` to the end of its first step, with empty caches and then with filled ones.
func timeStart(ctx context.Context, spec stepSpec, batch int) (rows []Row, err error) {
	spec.Batch = cmp.Or(batch, 128)
	if err := spec.generateData(ctx, 10); err != nil {
		return nil, err
	}
	defer os.RemoveAll(spec.Data)
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}

	for i, name := range []string{"first step, with the GPU check", "first step"} {
		runs := filepath.Join(spec.Package, fmt.Sprint("runs", i))
		train := exec.CommandContext(ctx, program, "train", spec.Data, "--model", "preactresnet18", "--image-size", "32", "--adversarial", "pgd",
			"--batch-size", strconv.Itoa(spec.Batch), "--epochs", "1", "--print-freq", "1", "--device", spec.device(), "--http", "none", "--runs", runs)
		train.Env = append(train.Environ(), "XDG_CACHE_HOME="+filepath.Join(spec.Package, "cache"))
		start := time.Now()
		if _, err := train.Output(); err != nil {
			return rows, wrapExitError(train, err)
		}
		first, err := readFirstStepTime(runs)
		if err != nil {
			return rows, err
		}
		rows = append(rows, Row{Name: name, Value: first.Sub(start).Seconds(), Unit: "s after the command"})
	}
	return rows, nil
}

// readFirstStepTime returns when the only run in a folder logged its first step.
func readFirstStepTime(runs string) (time.Time, error) {
	logs, err := glob.In(runs, "*/"+rundir.MetricsFile)
	if err != nil || len(logs) == 0 {
		return time.Time{}, errors.Join(errors.New("the run has no metrics"), err)
	}
	text, err := os.ReadFile(logs[0])
	if err != nil {
		return time.Time{}, err
	}
	events, err := metrics.Read(bytes.NewReader(text))
	first := slices.IndexFunc(events, func(e metrics.Event) bool { return e.Step != nil })
	if first < 0 {
		return time.Time{}, errors.Join(errors.New("the run has logged no step"), err)
	}
	return events[first].Time, nil
}

// timePhotoLoader returns the rate at which all cores decode and crop JPEG files of ImageNet's typical size.
func timePhotoLoader(ctx context.Context) ([]Row, error) {
	const batch, distinct = 256, 16
	cores := host.Local.Cores()
	var photos photoFiles
	for seed := range uint64(distinct) {
		photos = append(photos, paintPhoto(seed))
	}
	photos = slices.Repeat(photos, 2*cores*batch/distinct)

	start := time.Now()
	if err := photos.load(ctx, photoLoad{peer: peerTorchvision, batch: batch, threads: cores}); err != nil {
		return nil, err
	}
	rate := float64(len(photos)) / time.Since(start).Seconds()
	return []Row{{Name: fmt.Sprintf("JPEG photos, %d cores", cores), Value: rate, Unit: unitThroughput}}, nil
}

// paintPhoto returns a JPEG file of 500 x 375 pixels, with enough noise for ImageNet's mean of about 110 KB.
func paintPhoto(seed uint64) []byte {
	random := rand.New(rand.NewPCG(seed, 0))
	picture := image.NewRGBA(image.Rect(0, 0, 500, 375))
	for i := range picture.Pix {
		picture.Pix[i] = uint8(i%picture.Stride/16 + random.IntN(128))
	}
	var file bytes.Buffer
	_ = jpeg.Encode(&file, picture, &jpeg.Options{Quality: 85}) // a buffer cannot fail
	return file.Bytes()
}
