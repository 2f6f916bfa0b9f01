package training

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"mp/cmd/cli"
	"mp/internal/exitcode"
	"mp/internal/glob"
	"mp/internal/process"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// A stopped run whose directory is lost resumes from its copies with the weights of an
// uninterrupted run, even if the newest copy is corrupt.
func TestResumeFromCopies(t *testing.T) {
	t.Parallel()
	args, _ := cmdtest.ShortTrainArgs(t)
	args = append(args, "--workers", "1", "--pictures=false")
	want := cmdtest.Train(t, args...)
	copies := filepath.Join(t.TempDir(), "copies")
	p, run := interruptTraining(t, append(args, "--checkpoints", copies), func(p *process.Process, run string) {
		testutil.WaitUntil(t, "there is a copy to fall back on", func() bool {
			complete, _ := glob.In(filepath.Join(copies, filepath.Base(run)), "checkpoints/update-*/manifest.json")
			return len(complete) > 1 || cmdtest.HasExited(p)
		})
		p.Signal(syscall.SIGTERM)
	}, exitedEarly)
	if p.Code != exitcode.Drained {
		t.Fatalf("training exited with %d:\n%s", p.Code, strings.Join(process.LastLines(p.Log, 20), "\n"))
	}
	latest, err := os.ReadFile(filepath.Join(run, "checkpoints/latest"))
	if err != nil {
		t.Fatal(err)
	}
	copied, err := os.ReadFile(filepath.Join(copies, filepath.Base(run), "checkpoints/latest"))
	if err != nil || string(copied) != string(latest) {
		t.Errorf("the newest copy is %q, %v, want the run's last checkpoint %q", copied, err, latest)
	}
	if err := os.RemoveAll(run); err != nil {
		t.Fatal(err)
	}
	model := filepath.Join(copies, filepath.Base(run), "checkpoints", strings.TrimSpace(string(latest)), "model.safetensors")
	if err := os.WriteFile(model, []byte("damaged"), 0o644); err != nil {
		t.Fatal(err)
	}
	code, stdout, stderr := cmdtest.Run("checkpoint", "fetch", copies+"/"+filepath.Base(run), run, "--json")
	var got cli.RestoreResult
	if err := json.Unmarshal([]byte(stdout), &got); code != exitcode.Done || err != nil || len(got.Skipped) != 1 || !strings.Contains(stderr, "skipped invalid checkpoint") {
		t.Fatalf("fetch: code %d, %q, %s", code, stdout, stderr)
	}
	if again := cmdtest.Train(t, "train", "--resume", run, "--workers", "1", "--json"); again.SHA256 != want.SHA256 || again.OptimizerSHA256 != want.OptimizerSHA256 {
		t.Errorf("from the copies:\n got %+v\nwant %+v", again, want)
	}
	for _, c := range []struct{ want, where string }{
		{"expected s3://BUCKET/PREFIX/RUN", "s3://bucket"}, {"expected s3://BUCKET/PREFIX or a directory", "ftp://host/run"}, {"no valid copy was found", copies + "/none"}, {"already exists", copies + "/" + filepath.Base(run)},
	} {
		if code, _, stderr := cmdtest.Run("checkpoint", "fetch", c.where, "--runs", filepath.Dir(run)); code != exitcode.BadInput || !strings.Contains(stderr, c.want) {
			t.Errorf("%s: code %d, %s", c.where, code, stderr)
		}
	}
}

// A run resumes from a bucket on the server at S3_ENDPOINT; see make s3-check.
func TestResumeFromS3(t *testing.T) {
	endpoint := os.Getenv("S3_ENDPOINT")
	if endpoint == "" {
		t.Skip("S3_ENDPOINT is not set: see make s3-check")
	}
	const key, secret = "key", "very-secret"
	for name, value := range map[string]string{"AWS_ENDPOINT_URL": endpoint, "AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": secret} {
		t.Setenv(name, value)
	}
	scheme, host, _ := strings.Cut(endpoint, "://")
	client, err := minio.New(host, &minio.Options{Creds: credentials.NewStaticV4(key, secret, ""), Secure: scheme == "https"})
	if err != nil {
		t.Fatal(err)
	}
	bucket := fmt.Sprintf("mp-words-%d", os.Getpid())
	if err := client.MakeBucket(t.Context(), bucket, minio.MakeBucketOptions{}); err != nil {
		t.Fatal(err)
	}
	args, _ := cmdtest.ShortTrainArgs(t)
	args = append(args, "--workers", "1", "--pictures=false")
	want := cmdtest.Train(t, args...)
	copies := "s3://" + bucket + "/some/where"
	p, run := interruptTraining(t, append(args, "--checkpoints", copies), func(p *process.Process, run string) {
		testutil.WaitUntil(t, "there is a copy", func() bool {
			_, err := client.StatObject(t.Context(), bucket, "some/where/"+filepath.Base(run)+"/checkpoints/latest", minio.StatObjectOptions{})
			return err == nil
		})
		p.Signal(syscall.SIGTERM)
	}, exitedEarly)
	if p.Code != exitcode.Drained {
		t.Fatalf("training exited with %d:\n%s", p.Code, strings.Join(process.LastLines(p.Log, 20), "\n"))
	}
	if err := os.RemoveAll(run); err != nil {
		t.Fatal(err)
	}
	location := copies + "/" + filepath.Base(run)
	code, stdout, stderr := cmdtest.Run("checkpoint", "fetch", location, filepath.Join(t.TempDir(), "fetched"), "--json")
	var got cli.RestoreResult
	if err := json.Unmarshal([]byte(stdout), &got); code != exitcode.Done || err != nil || len(got.Skipped) != 0 {
		t.Fatalf("fetch: code %d, %q, %s", code, stdout, stderr)
	}
	again := cmdtest.Train(t, "train", "--resume", location, "--runs", filepath.Dir(run), "--workers", "1", "--json")
	if again.SHA256 != want.SHA256 || again.OptimizerSHA256 != want.OptimizerSHA256 {
		t.Errorf("from the bucket:\n got %+v\nwant %+v", again, want)
	}
}
