package training

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"image"
	"image/jpeg"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"mp/data/pack"
	"mp/internal/exitcode"
	"mp/internal/process"
	"mp/internal/rundir"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/cmdtest"
)

// writePhotoDataset writes 32 training and 8 validation JPEGs of different shapes.
func writePhotoDataset(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for i := range 40 {
		m := image.NewRGBA(image.Rect(0, 0, 140+3*i, 220-2*i))
		for at := range m.Pix {
			m.Pix[at] = byte((i + 1) * at >> 7)
		}
		var file bytes.Buffer
		folder := filepath.Join(dir, []string{"train", "val"}[i/32], []string{"cat", "dog"}[i%2])
		err := errors.Join(jpeg.Encode(&file, m, nil), os.MkdirAll(folder, 0o755))
		if err = errors.Join(err, os.WriteFile(filepath.Join(folder, fmt.Sprint(i, ".jpg")), file.Bytes(), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func planJob(t *testing.T, args ...string) job.Spec {
	t.Helper()
	var planned struct{ Job job.Spec }
	if err := json.Unmarshal([]byte(mustRun(t, append(slices.Clone(args), "--dry-run", "--json")...)), &planned); err != nil {
		t.Fatal(err)
	}
	return planned.Job
}

func TestTrainingOnWholePhotos(t *testing.T) {
	t.Parallel()
	photos := writePhotoDataset(t)
	options := tinyOptions(photos, "--model", "resnet8", "--augment", "crop", "--scale", "40", "--epochs", "4", "--checkpoint-every", "2", "--json")
	train := slices.Clip(append([]string{"train"}, options...))
	want := cmdtest.Train(t, append(train, "--workers", "1", "--runs", t.TempDir())...)

	t.Run("a killed worker of two changes no bit", func(t *testing.T) {
		p, _ := interruptTraining(t, append(train, "--workers", "2"), func(p *process.Process, _ string) {
			if all := childPIDs(p.Pid); len(all) > 0 {
				_ = syscall.Kill(all[0], syscall.SIGKILL)
			}
		}, reportedFaults)
		cmdtest.WantAll(t, strings.Join(process.LastLines(p.Log, 20), "\n"), want.SHA256, want.OptimizerSHA256)
	})
	t.Run("a cluster gets the same packs", func(t *testing.T) {
		cluster, local := &cmdtest.FakeCluster{}, metrics.LastStart(want.Directory)
		_, _, stderr := cmdtest.Run(append([]string{"submit", "--coordinator", cluster.Serve(t)}, options...)...) // it accepts no uploads
		cmdtest.WantAll(t, cluster.Submitted.GetData().String()+stderr, local.TrainSHA256, local.ValSHA256)
	})
	t.Run("without an upload it gets plain packs", func(t *testing.T) {
		cluster := &cmdtest.FakeCluster{}
		_, _, stderr := cmdtest.Run(append([]string{"submit", "--upload=false", "--coordinator", cluster.Serve(t)}, options...)...)
		cmdtest.WantAll(t, stderr, "--store whole crops")
		d := cluster.Submitted.GetData()
		cmdtest.WantAll(t, mustRun(t, "data", "pack", photos, "--json"), d.TrainSha256, d.ValSha256)
	})
	t.Run("a resumed run that starts to crop is warned of its squares", func(t *testing.T) {
		flipping := cmdtest.Train(t, append(train, "--augment", "flip", "--epochs", "1", "--workers", "1", "--runs", t.TempDir())...)
		_, _, stderr := cmdtest.Run("train", "--resume", flipping.Directory, "--augment", "crop", "--epochs", "2", "--dry-run")
		cmdtest.WantAll(t, stderr, "--store whole crops as a new run does")
	})
	t.Run("options that need squares are refused", func(t *testing.T) {
		if code, _, stderr := cmdtest.Run(append(train, "--store", "whole", "--fit", "pad", "--dry-run")...); code != exitcode.BadInput {
			t.Errorf("exit code %d: %s", code, stderr)
		}
	})

	// An earlier release recorded store: auto for the same command.
	earlier := t.TempDir()
	jobFile := filepath.Join(earlier, rundir.JobFile)
	text, err := os.ReadFile(filepath.Join(want.Directory, rundir.JobFile))
	if err = errors.Join(err, os.WriteFile(jobFile, bytes.Replace(text, []byte("store: whole"), []byte("store: auto"), 1), 0o644)); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		args []string
		want string
	}{
		"a new run":            {train, job.StoreWhole},
		"no random crops":      {append(train, "--augment", "flip"), job.StoreAuto},
		"a store size":         {append(train, "--store-size", "48"), job.StoreAuto},
		"a resumed run":        {[]string{"train", "--resume", want.Directory, "--store", "auto"}, job.StoreWhole},
		"resumed with padding": {[]string{"train", "--resume", want.Directory, "--fit", "pad"}, job.StoreAuto},
		"a resumed checkpoint": {append(train, "--resume", want.Checkpoint), job.StoreWhole},
		"an earlier run":       {[]string{"train", "--resume", earlier}, job.StoreAuto},
		"an earlier job file":  {[]string{"train", "--job", jobFile}, job.StoreAuto},
	} {
		t.Run("storage of "+name, func(t *testing.T) {
			if got := planJob(t, c.args...).Store; got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestDryRunDoesNotPackLargeDataset(t *testing.T) {
	t.Parallel()
	photos := writePhotoDataset(t)
	for i := range 10_000 {
		folder := filepath.Join(photos, "train", []string{"cat", "dog"}[i%2])
		if err := os.Link(filepath.Join(folder, fmt.Sprint(i%32, ".jpg")), filepath.Join(folder, fmt.Sprint(100+i, ".jpg"))); err != nil {
			t.Fatal(err)
		}
	}
	cmdtest.WantAll(t, mustRun(t, append([]string{"train", "--dry-run"}, tinyOptions(photos)...)...), "10,032 training images", "8 validation images")
	if got := pack.ListAll([]string{photos}); got != nil {
		t.Errorf("the dry run wrote %v", got)
	}
}
