package s3

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"mp/run/checkpoint/storetest"
)

// throttle responds with SlowDown to the first two PUT requests for each URL: first after reading
// part of the body, then after reading all of it.
func throttle(next http.Handler) http.Handler {
	var mu sync.Mutex
	seen := map[string]int{}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		n := seen[r.Method+r.URL.String()]
		seen[r.Method+r.URL.String()]++
		mu.Unlock()
		if r.Method != http.MethodPut || n >= 2 {
			next.ServeHTTP(w, r)
			return
		}
		if n == 0 {
			io.CopyN(io.Discard, r.Body, 1000)
		} else {
			io.Copy(io.Discard, r.Body)
		}
		w.WriteHeader(http.StatusServiceUnavailable)
		io.WriteString(w, "<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>")
	})
}

// A throttled upload is retried with the correct checksum.
func TestPutRetriesAfterSlowDown(t *testing.T) {
	backend := s3mem.New()
	if err := backend.CreateBucket("bucket"); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(throttle(storetest.DecodeChunked(t, gofakes3.New(backend).Server())))
	t.Cleanup(server.Close) // runs after the parallel subtests
	s := newTestStore(t, Config{Endpoint: server.URL, Bucket: "bucket"})
	for name, size := range map[string]int{"small": 3000, "in parts": 11 << 20} {
		for kind, from := range map[string]func([]byte) io.Reader{
			"file":   func(b []byte) io.Reader { return bytes.NewReader(b) },
			"stream": func(b []byte) io.Reader { return io.MultiReader(bytes.NewReader(b)) },
		} {
			t.Run(name+" "+kind, func(t *testing.T) {
				t.Parallel()
				want := bytes.Repeat([]byte("0123456789a"), size/11)
				key := strings.ReplaceAll("run/"+name+kind, " ", "-")
				if err := s.Put(t.Context(), key, from(want), int64(len(want))); err != nil {
					t.Fatal(err)
				}
				r, err := s.Get(t.Context(), key)
				if err != nil {
					t.Fatal(err)
				}
				defer r.Close()
				if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, want) {
					t.Errorf("got %d bytes, %v; want the %d that were stored", len(got), err, len(want))
				}
			})
		}
	}
}

// Google Cloud Storage gets neither checksums nor multipart uploads. NoChecksums disables only the
// checksums.
func TestChecksumsCanBeDisabled(t *testing.T) {
	if s := newTestStore(t, Config{Endpoint: "https://storage.googleapis.com", Bucket: "bucket"}); !s.cfg.NoChecksums || !s.isGCS {
		t.Error("checksums or multipart uploads are enabled for Google Cloud Storage")
	}
	backend := s3mem.New()
	if err := backend.CreateBucket("bucket"); err != nil {
		t.Fatal(err)
	}
	next := gofakes3.New(backend).Server()
	var sent atomic.Int32 // parts arrive concurrently
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name := range r.Header {
			if strings.Contains(strings.ToLower(name), "checksum") || strings.EqualFold(name, "X-Amz-Trailer") {
				t.Errorf("%s %s has the header %s", r.Method, r.URL, name)
			}
		}
		if r.Method == http.MethodPut {
			sent.Add(1)
		}
		next.ServeHTTP(w, r)
	}))
	defer server.Close()
	s := newTestStore(t, Config{Endpoint: server.URL, Bucket: "bucket", NoChecksums: true})
	for _, google := range []bool{false, true} {
		s.isGCS = google
		sent.Store(0)
		size := int64(6 << 20)
		if err := s.Put(t.Context(), "run/a", bytes.NewReader(make([]byte, size)), size); err != nil {
			t.Error(err)
		}
		if want := map[bool]int32{false: 2, true: 1}[google]; sent.Load() != want {
			t.Errorf("google = %t: 6 MiB took %d requests, want %d", google, sent.Load(), want)
		}
	}
}
