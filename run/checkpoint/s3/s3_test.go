package s3

import (
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"mp/run/checkpoint"
	"mp/run/checkpoint/storetest"
)

func TestStore(t *testing.T) {
	storetest.Run(t, func(t testing.TB) checkpoint.Store {
		backend := s3mem.New()
		if err := backend.CreateBucket("bucket"); err != nil {
			t.Fatal(err)
		}
		discard := gofakes3.WithLogger(gofakes3.StdLog(log.New(io.Discard, "", 0)))
		server := httptest.NewServer(storetest.DecodeChunked(t, gofakes3.New(backend, discard).Server()))
		t.Cleanup(server.Close)
		return newTestStore(t, Config{Endpoint: server.URL, Bucket: "bucket", Prefix: "./some//where"}) // as $BASE/$NAME may give
	})
}

func newTestStore(t testing.TB, c Config) *Store {
	t.Helper()
	c.Credentials, c.Source, c.PartBytes = credentials.NewStaticV4("key", "very-secret", ""), "AWS_ACCESS_KEY_ID", 5<<20
	s, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestValidate(t *testing.T) {
	good := Config{Endpoint: "http://127.0.0.1:9000", Bucket: "bucket"}
	if err := good.Validate(); err != nil {
		t.Error(err)
	}
	for want, change := range map[string]func(*Config){
		"no bucket":        func(c *Config) { c.Bucket = "" },
		"shorter than 3":   func(c *Config) { c.Bucket = "b" },
		"AWS_ENDPOINT_URL": func(c *Config) { c.Endpoint = "127.0.0.1:9000" },
		"without a path":   func(c *Config) { c.Endpoint = "http://user:word@host/" },
		"5 MiB":            func(c *Config) { c.PartBytes = 1 },
	} {
		c := good
		change(&c)
		if err := c.Validate(); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "word") {
			t.Errorf("got %v, want ErrConfig with %q", err, want)
		}
	}
}

// The error for denied access names the source of the credentials, but not the secret.
func TestErrorsDoNotLeakSecret(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(fmt.Sprint(r.Header, r.URL), "very-secret") {
			t.Error("the secret is in a request")
		}
		w.WriteHeader(http.StatusForbidden)
		io.WriteString(w, "<Error><Code>InvalidAccessKeyId</Code><Message>no</Message></Error>")
	}))
	defer server.Close()
	s := newTestStore(t, Config{Endpoint: server.URL, Bucket: "bucket"})
	_, get := s.Get(t.Context(), "run/a")
	_, list := s.List(t.Context(), "run")
	for what, err := range map[string]error{
		"put": s.Put(t.Context(), "run/a", strings.NewReader("x"), 1), "get": get, "list": list,
		"remove": s.Remove(t.Context(), "run/a"), "sweep": s.RemoveIncomplete(t.Context(), "run"),
	} {
		if err == nil || !strings.Contains(err.Error(), "AWS_ACCESS_KEY_ID") || strings.Contains(err.Error(), "very-secret") {
			t.Errorf("%s: got %v, want one that names AWS_ACCESS_KEY_ID", what, err)
		}
	}
}
