package hub

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"mp/internal/fspath"
	"mp/test/testenv"
	"mp/test/testutil"
)

// answer replaces the hub's normal response to some requests.
type answer struct {
	method  string
	times   int // 0: always
	status  int // 0: drop the connection
	headers map[string]string
}

// scenario is a download that mp and huggingface_hub must handle alike.
type scenario struct {
	name     string
	answer   answer
	env      map[string]string
	revision string
	etag     string // empty: the content's SHA-256
	storage  bool   // the hub redirects to another server
	// Where huggingface_hub gives up, mp repeats the request, or uses the cached file.
	mpRetries, mpUsesCache bool
}

func scenarios() []scenario {
	code := func(name string) map[string]string {
		return map[string]string{"X-Error-Code": name, "X-Repo-Commit": commitB}
	}
	all := []scenario{
		{name: "healthy"},
		{name: "storage", storage: true, env: map[string]string{"HF_TOKEN": "secret"}},
		{name: "pinned", revision: commitA},
		{name: "pull request", revision: "refs/pr/1"},
		{name: "other etag", etag: "5d41402abc4b2a76b9719d911017c592-2"},
		{name: "etag is a path", etag: "../../escaped"},
		{name: "no such file", answer: answer{"HEAD", 0, 404, code("EntryNotFound")}},
		{name: "no such file, no commit", answer: answer{"HEAD", 0, 404, map[string]string{"X-Error-Code": "EntryNotFound"}}},
		{name: "no such revision", answer: answer{"HEAD", 0, 404, code("RevisionNotFound")}},
		{name: "no such repository", answer: answer{"HEAD", 0, 401, code("RepoNotFound")}},
		{name: "gated", answer: answer{"HEAD", 0, 403, code("GatedRepo")}},
		{name: "login page", answer: answer{"HEAD", 0, 200, nil}},
		{name: "no etag", answer: answer{"HEAD", 0, 200, map[string]string{"X-Repo-Commit": commitB}}},
		{name: "renamed", answer: answer{"HEAD", 1, 307, map[string]string{"Location": "?renamed"}}},
		{name: "redirect loop", answer: answer{"HEAD", 0, 307, map[string]string{"Location": "?again"}}, mpUsesCache: true},
		{name: "retry after", answer: answer{"HEAD", 2, 503, map[string]string{"Retry-After": "30"}}},
		{name: "rate limit", answer: answer{"GET", 1, 429, map[string]string{"RateLimit": `"resolvers";r=0;t=55`, "Retry-After": "3"}}},
		{name: "dropped", answer: answer{method: "HEAD"}},
		{name: "dropped twice", answer: answer{method: "HEAD", times: 2}},
		{name: "download dropped", answer: answer{method: "GET", times: 2}},
		{name: "download 404", answer: answer{"GET", 0, 404, nil}},
		{name: "download 403", answer: answer{"GET", 0, 403, nil}},
		{name: "download 429", answer: answer{"GET", 0, 429, nil}},
		{name: "download 408 twice", answer: answer{"GET", 2, 408, nil}},
		{name: "download 503 once", answer: answer{"GET", 1, 503, nil}, mpRetries: true},
	}
	for _, status := range []int{400, 401, 403, 404, 408, 429, 500, 502, 503, 504} {
		for _, times := range []int{0, 1} {
			all = append(all, scenario{name: fmt.Sprintf("%d x%d", status, times), answer: answer{"HEAD", times, status, nil}})
		}
	}
	for _, variables := range []string{
		"HF_HUB_OFFLINE=1", "TRANSFORMERS_OFFLINE=yes", "HF_HUB_OFFLINE=0 TRANSFORMERS_OFFLINE=1", "HF_HUB_DISABLE_SYMLINKS=1",
		"HUGGING_FACE_HUB_TOKEN=old", "HUGGING_FACE_HUB_TOKEN=old HF_TOKEN=new", "HF_TOKEN=new HF_HUB_DISABLE_IMPLICIT_TOKEN=true",
		"HF_TOKEN_PATH=~/saved-token", "HF_TOKEN_PATH=~/saved-token HF_HUB_DISABLE_IMPLICIT_TOKEN=1",
		"HUGGINGFACE_HUB_CACHE=~/old", "HUGGINGFACE_HUB_CACHE=~/old HF_HUB_CACHE=$HOME/new", "HF_HOME=~/hf", "XDG_CACHE_HOME=~/xdg",
	} {
		s := scenario{name: variables, env: map[string]string{}}
		for assignment := range strings.FieldsSeq(variables) {
			name, value, _ := strings.Cut(assignment, "=")
			s.env[name] = value
		}
		all = append(all, s)
	}
	return all
}

// trial is one client's attempt at a scenario, with a hub and a home directory of its own.
type trial struct {
	Name     string            `json:"name"`
	Env      map[string]string `json:"env"`
	File     string            `json:"file"`
	Revision string            `json:"revision"`

	mu     sync.Mutex
	tokens map[string]bool // each server's name followed by an Authorization header that it received
}

func (c *trial) sentTokens() map[string]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.tokens)
}

type trialResult struct {
	Outcome string    `json:"outcome"` // the file's content, "absent" or "error"
	Waits   []float64 `json:"waits"`
}

// newTrial starts the servers of a scenario. If cached is not empty, the cache has the file at that commit.
func newTrial(t *testing.T, s scenario, cached string) *trial {
	home := t.TempDir()
	c := &trial{Name: s.name + ", cached: " + cached, File: "sub/" + weightsFile, Revision: cmp.Or(s.revision, "main"), tokens: map[string]bool{}}
	content := func(commit string) string { return "weights of " + commit }
	etag := func(commit string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(content(commit)))) }
	commit, answered := commitB, 0
	if isHex(s.revision, 40) {
		commit = s.revision
	}
	serve := func(name string, handle http.HandlerFunc) string {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.tokens[name+" "+r.Header.Get("Authorization")] = true
			handle(w, r)
		}))
		server.Config.SetKeepAlivesEnabled(false) // Go repeats a request that fails on a reused connection
		server.Start()
		t.Cleanup(server.Close)
		return server.URL
	}
	send := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", strconv.Itoa(len(content(commit))))
		fmt.Fprint(w, content(commit))
	}
	storage := serve("storage", send)
	c.Env = map[string]string{"HOME": home, "HF_HUB_DISABLE_XET": "1", "HF_HUB_DISABLE_TELEMETRY": "1", "HF_HUB_ETAG_TIMEOUT": "600", "HF_HUB_DOWNLOAD_TIMEOUT": "600"}
	c.Env["HF_ENDPOINT"] = serve("hub", func(w http.ResponseWriter, r *http.Request) {
		if r.Method == s.answer.method && (s.answer.times == 0 || answered < s.answer.times) {
			answered++
			if s.answer.status == 0 {
				panic(http.ErrAbortHandler)
			}
			for name, value := range s.answer.headers {
				w.Header().Set(name, value)
			}
			w.WriteHeader(s.answer.status)
			return
		}
		w.Header().Set("X-Repo-Commit", commit)
		if s.storage {
			w.Header().Set("X-Linked-Etag", strconv.Quote(etag(commit)))
			w.Header().Set("X-Linked-Size", strconv.Itoa(len(content(commit))))
			http.Redirect(w, r, storage, http.StatusFound)
			return
		}
		w.Header().Set("Etag", strconv.Quote(cmp.Or(s.etag, etag(commit))))
		send(w, r)
	})
	maps.Copy(c.Env, s.env)
	err := writeFile(filepath.Join(home, "saved-token"), "saved\r\n")
	if cached != "" {
		dir := filepath.Join(home, ".cache/huggingface/hub/models--owner--model")
		link := filepath.Join(dir, "snapshots", cached, c.File)
		err = errors.Join(err, writeFile(filepath.Join(dir, "refs/main"), cached), writeFile(filepath.Join(dir, "blobs", etag(cached)), content(cached)),
			os.MkdirAll(filepath.Dir(link), 0o777), os.Symlink("../../../blobs/"+etag(cached), link))
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *trial) runMP(t *testing.T) (result trialResult) {
	client := newTestClient(t, Environment(func(name string) (string, bool) { value, ok := c.Env[name]; return value, ok }).Settings())
	client.onWait = func(d time.Duration) { result.Waits = append(result.Waits, d.Seconds()) }
	r, err := client.parseRepo("owner/model@" + c.Revision)
	if err != nil {
		t.Fatal(err)
	}
	path, err := r.fetchFile(t.Context(), c.File)
	content, _ := os.ReadFile(path)
	result.Outcome = cmp.Or(string(content), "error")
	if errors.Is(err, fs.ErrNotExist) && len(r.unconfirmed) == 0 {
		result.Outcome = "absent"
	}
	return result
}

// listCache returns the files in the home directory, each with its content or link target.
func (c *trial) listCache(t *testing.T) (entries []string) {
	for _, name := range testutil.Files(t, c.Env["HOME"]) {
		path := filepath.Join(c.Env["HOME"], name)
		content, _ := os.ReadFile(path)
		if target, err := os.Readlink(path); err == nil {
			content = []byte("-> " + target)
		}
		// Lock files may be removed after use, and the tag's text is free after its first line.
		if firstLine, _, _ := strings.Cut(string(content), "\n"); !strings.Contains(name, "/.locks/") {
			entries = append(entries, name+": "+firstLine)
		}
	}
	return entries
}

func TestDownloadsBehaveLikeHuggingFaceHub(t *testing.T) {
	t.Parallel()
	python := testenv.PeersPython(t)
	cachedCommits := []string{"", commitA, commitB} // none, an outdated one, the hub's
	var cases []scenario
	var ours, theirs []*trial
	for _, s := range scenarios() {
		for _, cached := range cachedCommits {
			cases, ours, theirs = append(cases, s), append(ours, newTrial(t, s, cached)), append(theirs, newTrial(t, s, cached))
		}
	}
	input, _ := json.Marshal(theirs)
	var stderr bytes.Buffer
	command := exec.CommandContext(t.Context(), python, "testdata/hubclient.py")
	command.Stdin, command.Stderr = bytes.NewReader(input), &stderr
	command.Env = append(os.Environ(), "HF_ENDPOINT="+theirs[0].Env["HF_ENDPOINT"], "HF_HUB_DISABLE_PROGRESS_BARS=1")
	output, err := command.Output()
	var results []trialResult
	if err := cmp.Or(err, json.Unmarshal(output, &results)); err != nil || len(results) != len(cases) {
		t.Fatalf("huggingface_hub: %v\n%s", err, &stderr)
	}
	for i, want := range results {
		got, name := ours[i].runMP(t), ours[i].Name
		if cached := cachedCommits[i%len(cachedCommits)]; cases[i].mpUsesCache && cached != "" {
			want.Outcome = "weights of " + cached
		}
		if cases[i].mpRetries {
			if got.Outcome != "weights of "+commitB {
				t.Errorf("%s: %q, want the file", name, got.Outcome)
			}
			continue
		}
		if got.Outcome != want.Outcome {
			t.Errorf("%s: %q, huggingface_hub: %q", name, got.Outcome, want.Outcome)
		}
		// huggingface_hub repeats its first HEAD request without waiting, and does not back off in a download.
		if isRequested := cases[i].answer.headers["Retry-After"] != ""; isRequested && !slices.Equal(slices.Compact(got.Waits), want.Waits) {
			t.Errorf("%s: waited %v s, huggingface_hub: %v s", name, got.Waits, want.Waits)
		}
		if got, want := ours[i].sentTokens(), theirs[i].sentTokens(); !maps.Equal(got, want) {
			t.Errorf("%s: sent the tokens %v, huggingface_hub: %v", name, got, want)
		}
		gotCache, wantCache := ours[i].listCache(t), theirs[i].listCache(t)
		// mp writes a ref only after the download, and does not move an existing one.
		if want.Outcome == "error" || cachedCommits[i%len(cachedCommits)] != "" {
			isRef := func(entry string) bool { return strings.Contains(entry, "/refs/") }
			gotCache, wantCache = slices.DeleteFunc(gotCache, isRef), slices.DeleteFunc(wantCache, isRef)
		}
		if !slices.Equal(gotCache, wantCache) {
			t.Errorf("%s: the cache has\n%s\nhuggingface_hub's has\n%s", name, strings.Join(gotCache, "\n"), strings.Join(wantCache, "\n"))
		}
	}
}

// Released versions recorded a proxy's 404 as the absence of a file.
func TestWrongMarkerIsIgnored(t *testing.T) {
	h, c := newMockHub(t)
	marker := filepath.Join(c.Cache, "models--owner--model", ".no_exist", commitA, weightsFile)
	if err := writeFile(marker, ""); err != nil {
		t.Fatal(err)
	}
	if h.wantFile(t, c, "owner/model@"+commitA, weightsFile, commitA); !fspath.Exists(marker) {
		t.Error("the marker, which another program may have written, was deleted")
	}
}

func TestServerMessageIsShownAsText(t *testing.T) {
	c := newTrial(t, scenario{answer: answer{"HEAD", 0, 403, map[string]string{"X-Error-Message": "Token \u202eexpired"}}}, "")
	_, err := fetch(t, newTestClient(t, Settings{Endpoint: c.Env["HF_ENDPOINT"], Cache: t.TempDir()}), "owner/model", ConfigFile)
	if !errors.Is(err, ErrModel) || !strings.Contains(err.Error(), "expired") || strings.Contains(err.Error(), "\u202e") {
		t.Errorf("got %q, want the message without its control character", err)
	}
}

func TestFileOutsideRepositoryIsRefused(t *testing.T) {
	_, c := newMockHub(t)
	if _, err := fetch(t, c, "owner/model", "../../x"); !errors.Is(err, ErrModel) || !strings.Contains(err.Error(), "outside its repository") {
		t.Errorf("got %v", err)
	}
}
