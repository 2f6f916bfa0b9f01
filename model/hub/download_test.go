package hub

import (
	"bytes"
	"crypto/sha1"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"mp/test/testutil"
)

const (
	commitA = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
	commitB = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb"
)

// mockHub serves owner/model as the hub does: JSON files directly, and weights by a redirect to a
// storage server.
type mockHub struct {
	*httptest.Server
	files map[string][]byte

	mu      sync.Mutex
	commit  string
	token   string   // token that the hub requires
	cut     int      // bytes after which each download breaks; 0: none
	down    bool     // the storage server responds to range requests with 503
	corrupt bool     // the storage flips a bit
	log     []string // Range and Authorization of each request to the storage server
}

func newMockHub(t *testing.T) (*mockHub, Client) {
	h := &mockHub{commit: commitA, files: map[string][]byte{ConfigFile: []byte("{}"), weightsFile: bytes.Repeat([]byte("0123456789"), 100)}}
	storage := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.log = append(h.log, r.Header.Get("Range")+r.Header.Get("Authorization"))
		content := bytes.Clone(h.files[r.URL.Path[1:]])
		if h.corrupt {
			content[500] ^= 1
		}
		if h.down && r.Header.Get("Range") != "" {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		if h.cut > 0 {
			w = &cutWriter{w, h.cut}
		}
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
	}))
	t.Cleanup(storage.Close)
	h.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.mu.Lock()
		defer h.mu.Unlock()
		rest, ok := strings.CutPrefix(r.URL.Path, "/owner/model/resolve/")
		revision, name, _ := strings.Cut(rest, "/")
		content, found := h.files[name]
		if w.Header().Set("X-Repo-Commit", h.commit); isHex(revision, 40) {
			w.Header().Set("X-Repo-Commit", revision)
		}
		switch {
		case !ok || h.token != "" && r.Header.Get("Authorization") != "Bearer "+h.token, r.Header.Get("Authorization") == "Bearer expired":
			w.WriteHeader(http.StatusUnauthorized)
		case revision != "main" && !isHex(revision, 40):
			w.Header().Set("X-Error-Code", "RevisionNotFound")
			w.WriteHeader(http.StatusNotFound)
		case !found:
			w.Header().Set("X-Error-Code", "EntryNotFound")
			w.WriteHeader(http.StatusNotFound)
		case name == weightsFile:
			w.Header().Set("X-Linked-Etag", fmt.Sprintf(`"%x"`, sha256.Sum256(content)))
			http.Redirect(w, r, storage.URL+"/"+name, http.StatusFound)
		default:
			w.Header().Set("Etag", fmt.Sprintf(`W/"%x"`, sha1.Sum(fmt.Appendf(nil, "blob %d\x00%s", len(content), content))))
			w.Write(content)
		}
	}))
	// A test closes the hub, and no other server may then take its port.
	h.Listener.Close()
	h.Listener = testutil.Listen(t)
	h.Start()
	t.Cleanup(h.Close)
	return h, newTestClient(t, Settings{Endpoint: h.URL + "/", Cache: t.TempDir()})
}

func newTestClient(t *testing.T, s Settings) Client {
	return Client{Settings: s, Converted: t.TempDir(), Note: func(string) {}, onWait: func(time.Duration) {},
		Progress: func(string, int64) (func(int64), func()) { return func(int64) {}, func() {} }}
}

func (h *mockHub) set(change func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	change()
}

type cutWriter struct {
	http.ResponseWriter
	left int
}

func (w *cutWriter) Write(p []byte) (int, error) {
	n, _ := w.ResponseWriter.Write(p[:min(len(p), w.left)])
	if w.left -= n; n < len(p) {
		return n, io.ErrShortWrite
	}
	return n, nil
}

func fetch(t *testing.T, c Client, name, file string) (path string, err error) {
	t.Helper()
	r, err := c.parseRepo(name)
	if err != nil {
		return "", err
	}
	return r.fetchFile(t.Context(), file)
}

func (h *mockHub) wantFile(t *testing.T, c Client, name, file, commit string) {
	t.Helper()
	path, err := fetch(t, c, name, file)
	got, _ := os.ReadFile(path)
	want := filepath.Join(c.Cache, "models--owner--model", "snapshots", commit, file)
	if err != nil || path != want || !bytes.Equal(got, h.files[file]) {
		t.Fatalf("%s of %s: %d bytes in %q, %v; want %d in %s", file, name, len(got), path, err, len(h.files[file]), want)
	}
}

func TestTokenIsSentOnlyToHub(t *testing.T) {
	h, c := newMockHub(t)
	h.set(func() { h.token = "secret" })
	if _, err := fetch(t, c, "owner/model", weightsFile); !errors.Is(err, ErrModel) || !strings.Contains(err.Error(), "HF_TOKEN") {
		t.Errorf("without a token: %v", err)
	}
	c.Token = "secret"
	h.wantFile(t, c, "owner/model", weightsFile, commitA)
	if got := fmt.Sprintf("%q", h.log); got != `[""]` {
		t.Errorf("the storage server received %s, want one request without a token", got)
	}
}

func TestExpiredTokenBlocksOnlyPrivateModels(t *testing.T) {
	h, c := newMockHub(t)
	c.Token = "expired"
	h.wantFile(t, c, "owner/model", weightsFile, commitA)
	if _, err := fetch(t, c, "owner/private", weightsFile); !errors.Is(err, ErrModel) || !strings.Contains(err.Error(), "hf auth login") {
		t.Errorf("got %v, want advice to log in", err)
	}
}

func TestDownloadResumes(t *testing.T) {
	h, c := newMockHub(t)
	h.set(func() { h.cut, h.down = 400, true })
	_, err := fetch(t, c, "owner/model", weightsFile)
	if !errors.Is(err, errUnreachable) || !strings.Contains(err.Error(), "again to resume") {
		t.Fatalf("with the storage down: %v", err)
	}
	h.set(func() { h.down, h.log = false, nil })
	h.wantFile(t, c, "owner/model", weightsFile, commitA)
	if got := strings.Join(h.log, " "); got != "bytes=400- bytes=800-" {
		t.Errorf("the second call requested %q", got)
	}
}

func TestCorruptDownloadIsDiscarded(t *testing.T) {
	h, c := newMockHub(t)
	h.set(func() { h.corrupt = true })
	_, err := fetch(t, c, "owner/model", weightsFile)
	left, _ := os.ReadDir(filepath.Join(c.Cache, "models--owner--model", "blobs"))
	if err == nil || !strings.Contains(err.Error(), "checksum mismatch") || len(left) > 0 {
		t.Fatalf("got %v, and the cache has %v", err, left)
	}
	h.set(func() { h.corrupt = false })
	h.wantFile(t, c, "owner/model", weightsFile, commitA)
}

func TestRevisionsAndTheCache(t *testing.T) {
	h, c := newMockHub(t)
	offline := c
	offline.Offline = true
	if _, err := offline.Get(t.Context(), "owner/model", 0); !errors.Is(err, ErrModel) || !strings.Contains(err.Error(), "HF_HUB_OFFLINE") {
		t.Errorf("offline with an empty cache: %v", err)
	}
	h.wantFile(t, c, "owner/model", ConfigFile, commitA)
	h.set(func() { h.commit = commitB })
	h.wantFile(t, offline, "owner/model", ConfigFile, commitA)
	h.wantFile(t, c, "owner/model", ConfigFile, commitB)
	h.wantFile(t, c, "owner/model@"+commitA, weightsFile, commitA)
	h.wantFile(t, offline, "owner/model@main", ConfigFile, commitB)
	if _, err := fetch(t, c, "owner/model", pickleFile); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
	for name, want := range map[string]string{
		"owner/model@v9": "no revision v9", "owner/other": "check the name", "owner/model@../x": "OWNER/NAME", "a/b/c": "OWNER/NAME",
		"a--b/c": "OWNER/NAME", "hf-hub:owner/model@v9": "no revision v9",
	} {
		if _, err := c.Get(t.Context(), name, 0); !errors.Is(err, ErrModel) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", name, err, want)
		}
	}
	h.Close()
	h.wantFile(t, c, "owner/model", ConfigFile, commitB)
	if _, err := c.Get(t.Context(), "owner/other", 0); !errors.Is(err, errUnreachable) {
		t.Errorf("a model that is not cached, without the hub: %v", err)
	}
}

func TestIsModel(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, path := range []string{"owner/notes.txt", "runs/first/job.yaml", "saved/model/config.json"} {
		if err := writeFile(path, ""); err != nil {
			t.Fatal(err)
		}
	}
	for text, want := range map[string]bool{
		"owner/net": true, "timm/resnet18.a1_in1k": true, "hf-hub:timm/resnet18.a1_in1k@refs/pr/1": true, "saved/model": true,
		"": false, "runs/first": false, "runs/frist": false, "owner/notes.txt": false, "owner/best.pth": false, "./owner/net": false, "a/b/c": false,
	} {
		if got := IsModel(text); got != want {
			t.Errorf("IsModel(%q) = %v, want %v", text, got, want)
		}
	}
}
