package s3

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"mp/run/checkpoint"
	"mp/run/checkpoint/storetest"
	"mp/test/testutil"
)

// TestServer runs the conformance suite against the server at S3_ENDPOINT, with the credentials key
// and very-secret. It also kills a writer during an upload. See make s3-check.
func TestServer(t *testing.T) {
	endpoint, bucket := os.Getenv("S3_ENDPOINT"), os.Getenv("S3_TEST_BUCKET")
	if endpoint == "" {
		t.Skip("S3_ENDPOINT names no server: see make s3-check")
	}
	if bucket != "" { // this is the writer subprocess
		big := bytes.Repeat([]byte("abcdefgh"), 25<<20)
		t.Fatal(newTestStore(t, Config{Endpoint: endpoint, Bucket: bucket}).Put(t.Context(), "run/big", bytes.NewReader(big), int64(len(big))))
	}
	n := 0
	newEmptyStore := func(t testing.TB) *Store {
		n++
		s := newTestStore(t, Config{Endpoint: endpoint, Bucket: fmt.Sprintf("mp-%d-%d", os.Getpid(), n), Prefix: "some/where"})
		if err := s.client.MakeBucket(t.Context(), s.cfg.Bucket, minio.MakeBucketOptions{}); err != nil {
			t.Fatal(err)
		}
		return s
	}
	s := newEmptyStore(t)
	s.cfg.Prefix = ""
	countIncomplete := func() (n int) {
		for u := range s.client.Client.ListIncompleteUploads(t.Context(), s.cfg.Bucket, "run/", true) {
			if u.Err == nil {
				n++
			}
		}
		return n
	}
	writer := exec.Command(os.Args[0], "-test.run=^TestServer$")
	writer.Env = append(os.Environ(), "S3_TEST_BUCKET="+s.cfg.Bucket)
	if err := writer.Start(); err != nil {
		t.Fatal(err)
	}
	testutil.WaitUntil(t, "the writer has started an upload", func() bool { return countIncomplete() > 0 })
	writer.Process.Kill()
	writer.Wait()
	if keys, err := s.List(t.Context(), "run"); err != nil || len(keys) > 0 {
		t.Errorf("a killed writer left %s, %v", strings.Join(keys, " "), err)
	}
	if err := s.RemoveIncomplete(t.Context(), "run"); err != nil || countIncomplete() > 0 {
		t.Errorf("cleanup left %d uploads, %v", countIncomplete(), err)
	}
	storetest.Run(t, func(t testing.TB) checkpoint.Store { return newEmptyStore(t) })
}
