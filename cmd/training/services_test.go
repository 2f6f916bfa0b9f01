package training

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"mp/internal/exitcode"
	"mp/test/cmdtest"
)

// Copies work with a bucket policy that allows only Get, Put, Delete and List, and an MLflow
// authentication error is printed.
func TestRestrictedS3PolicyAndMLflowAuthError(t *testing.T) {
	backend := s3mem.New()
	if err := backend.CreateBucket("bucket"); err != nil {
		t.Fatal(err)
	}
	s3 := gofakes3.New(backend).Server()
	var authorization atomic.Value
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasPrefix(r.URL.Path, "/api/"):
			authorization.Store(r.Header.Get("Authorization"))
			w.WriteHeader(http.StatusUnauthorized)
		case r.Method == http.MethodGet && r.URL.Query().Has("uploads"):
			w.WriteHeader(http.StatusForbidden)
		default:
			s3.ServeHTTP(w, r)
		}
	}))
	defer server.Close()
	for name, value := range map[string]string{"AWS_ENDPOINT_URL": server.URL, "AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret", "MLFLOW_TRACKING_TOKEN": "expired\n"} {
		t.Setenv(name, value)
	}
	args, _ := cmdtest.TrainArgs(t, 16)
	code, _, stderr := cmdtest.Run(append(args, "--epochs", "1", "--workers", "1", "--pictures=false", "--checkpoints", "s3://bucket/copies", "--mlflow", server.URL)...)
	if code != exitcode.Done || !strings.Contains(stderr, "MLFLOW_TRACKING_TOKEN") || authorization.Load() != "Bearer expired" {
		t.Errorf("exit code %d, MLflow got %q:\n%s", code, authorization.Load(), stderr)
	}
	objects, err := backend.ListBucket("bucket", nil, gofakes3.ListBucketPage{})
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range objects.Contents {
		if strings.HasSuffix(o.Key, "/checkpoints/latest") {
			return
		}
	}
	t.Errorf("none of the %d objects is the latest pointer", len(objects.Contents))
}
