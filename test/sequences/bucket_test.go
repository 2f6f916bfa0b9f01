package sequences

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"mp/run/checkpoint/storetest"
)

// bucketURL is the --checkpoints of a sequence with copies.
const bucketURL = "s3://" + bucketName

const bucketName = "copies"

// bucket is an S3 mock whose uploads can fail.
type bucket struct {
	*httptest.Server
	disk
	objects *s3mem.Backend
	latency atomic.Int64 // of each upload, in nanoseconds
	isDown  atomic.Bool  // it also refuses downloads
}

func newBucket(t *testing.T) *bucket {
	b := &bucket{objects: s3mem.New()}
	if err := b.objects.CreateBucket(bucketName); err != nil {
		t.Fatal(err)
	}
	s3 := storetest.DecodeChunked(t, gofakes3.New(b.objects).Server())
	b.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var failure syscall.Errno
		if b.isDown.Load() {
			failure = syscall.EACCES
		} else if r.Method == http.MethodPut {
			time.Sleep(time.Duration(b.latency.Load()))
			failure = b.decide(r.URL.Path, false)
		}
		switch failure {
		case 0:
			s3.ServeHTTP(w, r)
		case syscall.EACCES:
			w.WriteHeader(http.StatusForbidden)
		default:
			w.WriteHeader(http.StatusInsufficientStorage)
		}
	}))
	t.Cleanup(b.Close)
	return b
}

// environ returns the variables that direct mp to the bucket, which may be nil.
func (b *bucket) environ() []string {
	if b == nil {
		return nil
	}
	return []string{
		"AWS_ENDPOINT_URL=" + b.URL, "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test", "AWS_REGION=us-east-1",
		"AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull,
	}
}

func (b *bucket) String() string { return bucketURL }

func (b *bucket) read(key string) []byte {
	object, err := b.objects.GetObject(bucketName, key, nil)
	if err != nil {
		return nil
	}
	defer object.Contents.Close()
	content, _ := io.ReadAll(object.Contents) // from memory
	return content
}

func (b *bucket) damage(key string, how damageKind, offset float64) (err error) {
	content := b.read(key)
	at := int(offset * float64(len(content)))
	switch {
	case how == missing || len(content) == 0:
		_, err = b.objects.DeleteObject(bucketName, key)
		return err
	case how == truncated:
		content = content[:at]
	default:
		content[at] = ^content[at]
	}
	header := map[string]string{"Last-Modified": time.Now().UTC().Format(http.TimeFormat)}
	_, err = b.objects.PutObject(bucketName, key, header, bytes.NewReader(content), int64(len(content)), nil)
	return err
}

// download writes the objects of a run to dir.
func (b *bucket) download(run, dir string) error {
	list, err := b.objects.ListBucket(bucketName, &gofakes3.Prefix{HasPrefix: true, Prefix: run + "/"}, gofakes3.ListBucketPage{})
	if err != nil {
		return err
	}
	for _, object := range list.Contents {
		file := filepath.Join(dir, strings.TrimPrefix(object.Key, run))
		err = errors.Join(err, os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, b.read(object.Key), 0o644))
	}
	return err
}
