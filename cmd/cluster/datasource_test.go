package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"image"
	"image/png"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"mp/app/launch"
	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/data"
	"mp/data/pack"
	"mp/internal/exitcode"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// Every option that affects a pack must be sent to the workers.
func TestPackingIncludesAllPackOptions(t *testing.T) {
	t.Parallel()
	var s job.Spec
	for _, o := range job.Options() {
		if field, ok := o.Field(&s).(*string); ok {
			*field = "value of " + o.Name
		}
	}
	s.ImageSize = "160"
	var sent job.Spec
	text, err := json.Marshal(s)
	if err == nil {
		err = json.Unmarshal(mppb.PackOptions(text), &sent)
	}
	want, _ := launch.PackOptionsFor(s)
	if got, _ := launch.PackOptionsFor(sent); err != nil || !reflect.DeepEqual(got, want) || got.MaxImageSize != 160 {
		t.Errorf("workers pack with %+v, %v; want %+v", got, err, want)
	}
}

// writePhotos writes 12 transparent images of 200x150 pixels, labeled only by their file names.
func writePhotos(t *testing.T, seed byte) string {
	t.Helper()
	dir := t.TempDir()
	for i := range 12 {
		m := image.NewNRGBA(image.Rect(0, 0, 200, 150))
		for at := range m.Pix {
			m.Pix[at] = seed + byte(i*at>>9)
		}
		f, err := os.Create(filepath.Join(dir, fmt.Sprintf("%dx%cx.png", i, 'a'+i%2)))
		if err == nil {
			err = png.Encode(f, m)
			f.Close()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// The client, the worker and the coordinator each have a copy of the images, which can be read only
// with the job's options.
func TestPacksAreBuiltWithJobOptions(t *testing.T) {
	t.Parallel()
	options := strings.Fields("--upload=false --cpu --model simplenet --batch-size 4 --shards 1 --threads 1 --epochs 1 --pictures=false --precision fp32 " +
		"--labels x([ab])x --val-split 0.34 --fit pad --background black")
	_, address := cmdtest.StartCoordinator(t, "--runs", t.TempDir(), "--nats", "none", "--expect-workers", "1", "--fail-after", "20s", "--serve-data", writePhotos(t, 1))
	cmdtest.StartProcess(t, "worker", "--cpu", "--restart=false", "--threads", "1", "--data", writePhotos(t, 0), "--cache", t.TempDir(), "--scratch", t.TempDir(), "--coordinator", address)
	for i, c := range []struct {
		images      byte
		flags, want string
	}{
		{0, "--image-size 160", "done"},                // the worker's dataset
		{1, "--image-size 32 --store-size 48", "done"}, // the coordinator's dataset
		{2, "--image-size 32", "val images differ from the job's; submit the job with its dataset"},
	} {
		args := append([]string{"submit", writePhotos(t, c.images), "--coordinator", address}, options...)
		if code, _, stderr := cmdtest.Run(append(args, strings.Fields(c.flags)...)...); code != exitcode.Done {
			t.Fatal(stderr)
		}
		testutil.WaitUntil(t, c.flags+" is "+c.want, func() bool {
			var d server.JobDetail
			_, stdout, _ := cmdtest.Run("jobs", "show", fmt.Sprint(i+1), "--json", "--coordinator", address)
			return json.Unmarshal([]byte(stdout), &d) == nil && strings.Contains(d.Job.State+d.Job.Reason, c.want)
		})
	}
}

func TestServeDataRejectsEmptyDirectory(t *testing.T) {
	t.Parallel()
	if code, _, stderr := cmdtest.Run("coordinator", "--serve-data", t.TempDir(), "--listen", "127.0.0.1:0", "--data-dir", t.TempDir()); code != exitcode.BadInput || !strings.Contains(stderr, "--serve-data") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

func TestJobCannotReadOutsideDataSource(t *testing.T) {
	t.Parallel()
	d := dataSource{flag: "--data", dir: t.TempDir()}
	for _, packing := range []string{`{"val-data":"/elsewhere/val"}`, `{"labels":"../labels.csv"}`, `{"val-data":"doc.go"}`} { // the last exists only in the working directory
		if o, err := d.jobPackOptions([]byte(packing)); err == nil {
			t.Errorf("%s is read as %+v", packing, o.Choices)
		}
	}
	d.options.Choices.ValData = "/own/val"
	if o, err := d.jobPackOptions([]byte(`{"val-data":"/elsewhere/val","labels":"labels.csv"}`)); err != nil || o.Choices.ValData != "/own/val" || o.Choices.Labels != "labels.csv" {
		t.Errorf("with the process's own --val-data: got %+v, %v", o.Choices, err)
	}
}

// A job of a version before release b4f0a12 names its packs by their hashes, and continues on upgraded workers.
func TestDataSourceProvidesReleasedPacks(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if out, err := exec.Command("tar", "-xzf", "../testdata/released/splits/files.tar.gz", "-C", dir).CombinedOutput(); err != nil {
		t.Fatalf("unpack: %v\n%s", err, out)
	}
	for name, options := range map[string]launch.PackOptions{"automatic": {}, "test-folder": {ValSplit: "30%"}} {
		t.Run(name, func(t *testing.T) {
			want := metrics.LastStart(cmdtest.OnlyMatch(t, filepath.Join(dir, "runs", "*-"+name))).TrainSHA256
			d := dataSource{flag: "--data", dir: filepath.Join(dir, "data", name), options: options}
			own, source, err := d.open(t.Context(), &cli.Env{Stdout: io.Discard, Stderr: io.Discard, Quiet: true})
			if err != nil {
				t.Fatal(err)
			}
			defer own.Close()
			if fmt.Sprintf("%x", own.Train.Hash()) == want {
				t.Error("new jobs get the earlier version's split")
			}
			withJobOptions := func(ctx context.Context) (pack.Packs, error) { return source.Open(ctx, []byte("{}")) }
			for _, open := range []func(context.Context) (pack.Packs, error){withJobOptions, source.Fallbacks[len(source.Fallbacks)-1]} {
				found, err := open(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				found.Folders = []string{t.TempDir()}
				p, err := found.Open(t.Context(), data.Train)
				if err != nil {
					t.Fatal(err)
				}
				if got := fmt.Sprintf("%x", p.Hash()); got != want {
					t.Errorf("packed %s for the job, want %s", got, want)
				}
				p.Close()
			}
		})
	}
}
