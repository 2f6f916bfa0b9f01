// Package storetest is the conformance suite for checkpoint.Store. It tests a store directly and
// through checkpoint.Copies.
package storetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"mp/internal/rundir"
	"mp/run/checkpoint"
)

// Run runs the suite. open must return a new, empty store on each call.
func Run(t *testing.T, open func(testing.TB) checkpoint.Store) {
	t.Run("put and get", func(t *testing.T) { testPutAndGet(t, open(t)) })
	t.Run("list by prefix", func(t *testing.T) { testList(t, open(t)) })
	t.Run("put is atomic", func(t *testing.T) { testAtomicPut(t, open(t)) })
	t.Run("failed put keeps the old object", func(t *testing.T) { testFailedPut(t, open(t)) })
	t.Run("sync uploads new checkpoints", func(t *testing.T) { testSync(t, open(t)) })
	t.Run("sync keeps other objects", func(t *testing.T) { testUserObjects(t, open(t)) })
	t.Run("restore picks the newest valid copy", func(t *testing.T) { testRestore(t, open(t)) })
	t.Run("incomplete copies are ignored", func(t *testing.T) { testIncompleteCopy(t, open(t)) })
}

func put(t *testing.T, s checkpoint.Store, key string, content []byte) {
	t.Helper()
	if err := s.Put(t.Context(), key, bytes.NewReader(content), int64(len(content))); err != nil {
		t.Fatalf("put %s: %v", key, err)
	}
}

func get(t *testing.T, s checkpoint.Store, key string) []byte {
	t.Helper()
	r, err := s.Get(t.Context(), key)
	if err != nil {
		t.Fatalf("get %s: %v", key, err)
	}
	defer r.Close()
	content, err := io.ReadAll(r)
	if err != nil {
		t.Fatalf("get %s: %v", key, err)
	}
	return content
}

func checkAbsent(t *testing.T, s checkpoint.Store, key string) {
	t.Helper()
	if r, err := s.Get(t.Context(), key); !errors.Is(err, fs.ErrNotExist) {
		if err == nil {
			r.Close()
		}
		t.Errorf("get %s: got %v, want fs.ErrNotExist", key, err)
	}
}

func list(t *testing.T, s checkpoint.Store, dir string) string {
	t.Helper()
	keys, err := s.List(t.Context(), dir)
	if err != nil {
		t.Fatalf("list %s: %v", dir, err)
	}
	return strings.Join(keys, " ")
}

// testPattern returns n bytes with a long period, so that swapped parts are detected.
func testPattern(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i*7 + i>>8*13 + i>>16*29)
	}
	return b
}

func testPutAndGet(t *testing.T, s checkpoint.Store) {
	checkAbsent(t, s, "run/a")
	if err := s.Remove(t.Context(), "run/a"); err != nil {
		t.Errorf("remove a missing key: %v", err)
	}
	if err := s.RemoveIncomplete(t.Context(), "run"); err != nil {
		t.Errorf("clean up an empty store: %v", err)
	}

	for _, size := range []int{1, 1000, 11<<20 + 1} { // the last size needs three parts of 5 MiB
		want := testPattern(size)
		put(t, s, "run/a", want)
		if got := get(t, s, "run/a"); !bytes.Equal(got, want) {
			t.Errorf("stored %d bytes, got %d different bytes", size, len(got))
		}
		if sizes, err := s.ListSizes(t.Context(), "run"); sizes["run/a"] != int64(size) {
			t.Errorf("got the sizes %v (error: %v), want %d bytes", sizes, err, size)
		}
	}

	if err := s.RemoveIncomplete(t.Context(), "run"); err != nil {
		t.Error(err)
	}
	if got := list(t, s, "run"); got != "run/a" {
		t.Errorf("got keys %q after cleanup, want run/a", got)
	}
	if err := s.Remove(t.Context(), "run/a"); err != nil {
		t.Error(err)
	}
	checkAbsent(t, s, "run/a")
}

func testList(t *testing.T, s checkpoint.Store) {
	if got := list(t, s, "run"); got != "" {
		t.Errorf("an empty store lists %q", got)
	}
	for _, key := range []string{"run/b", "run/a/x", "run/a/y", "runner/x", "run/a-b"} {
		put(t, s, key, []byte("x"))
	}
	if got := list(t, s, "run"); got != "run/a-b run/a/x run/a/y run/b" {
		t.Errorf("got %q, want run/a-b run/a/x run/a/y run/b", got)
	}
	if got := list(t, s, "run/a"); got != "run/a/x run/a/y" {
		t.Errorf("got %q, want run/a/x run/a/y", got)
	}
}

// testAtomicPut reads an object while it is being replaced. Each read must return exactly one
// version.
func testAtomicPut(t *testing.T, s checkpoint.Store) {
	const size = 100_000
	put(t, s, "run/a", bytes.Repeat([]byte{0}, size))
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		for i := range 20 {
			if err := s.Put(t.Context(), "run/a", bytes.NewReader(bytes.Repeat([]byte{byte(i)}, size)), size); err != nil {
				t.Error(err)
			}
		}
	})
	for range 50 {
		got := get(t, s, "run/a")
		if len(got) != size || bytes.Count(got, got[:1]) != size {
			t.Fatalf("read %d bytes that are not a single version", len(got))
		}
	}
}

// failingReader returns errInjected instead of io.EOF.
type failingReader struct{ data io.Reader }

var errInjected = errors.New("injected read error")

func (b failingReader) Read(p []byte) (int, error) {
	n, err := b.data.Read(p)
	if err == io.EOF {
		err = errInjected
	}
	return n, err
}

func testFailedPut(t *testing.T, s checkpoint.Store) {
	put(t, s, "run/a", []byte("before"))
	for _, size := range []int{1000, 11 << 20} {
		if err := s.Put(t.Context(), "run/a", failingReader{bytes.NewReader(testPattern(size * 3 / 4))}, int64(size)); err == nil {
			t.Errorf("a reader that fails within %d bytes: got no error", size)
		}
		if err := s.Put(t.Context(), "run/new", failingReader{bytes.NewReader(testPattern(size * 3 / 4))}, int64(size)); err == nil {
			t.Errorf("a reader that fails within %d bytes: got no error", size)
		}
	}

	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := s.Put(canceled, "run/a", bytes.NewReader(testPattern(1000)), 1000); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled context: got %v, want context.Canceled", err)
	}

	if got := get(t, s, "run/a"); string(got) != "before" {
		t.Errorf("got %d bytes, want the old object", len(got))
	}
	checkAbsent(t, s, "run/new")
	if got := list(t, s, "run"); got != "run/a" {
		t.Errorf("the store lists %q", got)
	}
}

// testRun is a run directory that the test writes checkpoints to.
type testRun struct {
	t   *testing.T
	dir string
}

func newRun(t *testing.T) testRun {
	r := testRun{t, filepath.Join(t.TempDir(), "20260102-first")}
	jobFile := filepath.Join(r.dir, rundir.JobFile)
	if err := os.Mkdir(r.dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(jobFile, []byte("model: simplenet\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	return r
}

func newState(step int, optimizer bool) *checkpoint.State {
	s := &checkpoint.State{
		Model: []checkpoint.Tensor{checkpoint.FromFloat32s("w", []int64{2}, []float32{float32(step), 1})},
		Meta:  checkpoint.Meta{Arch: "simplenet", Step: step},
	}
	if optimizer {
		s.Optimizer = []checkpoint.Tensor{checkpoint.FromFloat32s("momentum.w", []int64{2}, []float32{float32(step), 2})}
	}
	return s
}

// save writes a checkpoint at the given update, moves its pointer, and prunes to two checkpoints.
func (r testRun) save(step int, best bool) {
	r.t.Helper()
	dir := filepath.Join(r.dir, "checkpoints")
	name := fmt.Sprintf("update-%d", step)
	point := checkpoint.SetLatest
	if best {
		name = fmt.Sprintf("best-%d", step)
		point = checkpoint.SetBest
	}

	_, err := checkpoint.Write(dir, name, newState(step, !best))
	if err == nil {
		err = point(dir, name)
	}
	if err == nil {
		_, err = checkpoint.Prune(dir, 2)
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

// checkSync syncs the run and checks the space-separated names of the uploaded checkpoints.
func (r testRun) checkSync(c *checkpoint.Copies, want string) {
	r.t.Helper()
	copied, err := c.Sync(r.t.Context(), r.dir, 2)
	if got := strings.Join(copied, " "); err != nil || got != want {
		r.t.Errorf("copied %q, %v, want %q", got, err, want)
	}
}

// listCopies returns the sorted names of the complete checkpoints in s, separated by spaces.
func listCopies(t *testing.T, s checkpoint.Store) string {
	var names []string
	for key := range strings.FieldsSeq(list(t, s, "20260102-first/checkpoints")) {
		if name, file, _ := strings.Cut(strings.TrimPrefix(key, "20260102-first/checkpoints/"), "/"); file == "manifest.json" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func testSync(t *testing.T, s checkpoint.Store) {
	c := checkpoint.NewCopies(s)
	r := newRun(t)
	r.checkSync(c, "") // no checkpoint yet
	r.save(1, false)
	r.checkSync(c, "update-1")
	r.checkSync(c, "")
	if got := string(get(t, s, "20260102-first/checkpoints/latest")); got != "update-1\n" {
		t.Errorf("latest is %q", got)
	}

	r.save(2, true)
	r.save(2, false)
	r.checkSync(c, "best-2 update-2")

	r.save(3, false)
	r.save(4, false)
	r.checkSync(checkpoint.NewCopies(s), "update-4 update-3") // another process takes over
	if got := listCopies(t, s); got != "best-2 update-3 update-4" {
		t.Errorf("copies are %q, want best-2 update-3 update-4", got)
	}

	r.save(5, true)
	r.checkSync(checkpoint.NewCopies(s), "best-5")
	if got := listCopies(t, s); got != "best-5 update-3 update-4" {
		t.Errorf("copies are %q, want best-5 update-3 update-4", got)
	}

	// A corrupt local checkpoint is not uploaded, and the remote pointer does not move.
	r.save(6, false)
	if err := os.WriteFile(filepath.Join(r.dir, "checkpoints/update-6/model.safetensors"), []byte("damaged"), 0o644); err != nil {
		t.Fatal(err)
	}
	if copied, err := c.Sync(t.Context(), r.dir, 2); !errors.Is(err, checkpoint.ErrFormat) || len(copied) > 0 {
		t.Errorf("copied %q, %v, want ErrFormat", copied, err)
	}
	if got := string(get(t, s, "20260102-first/checkpoints/latest")); got != "update-4\n" {
		t.Errorf("latest is %q", got)
	}
}

// checkRestore restores the test run from s, and checks the chosen checkpoint, the number of
// skipped copies and the restored files.
func checkRestore(t *testing.T, s checkpoint.Store, wantName string, wantSkipped int, wantStep int) {
	t.Helper()
	to := filepath.Join(t.TempDir(), "runs", "back")
	name, skipped, err := checkpoint.NewCopies(s).Restore(t.Context(), "20260102-first", to)
	if err != nil || name != wantName || len(skipped) != wantSkipped {
		t.Errorf("restored %q, %d skipped (%v), %v, want %q, %d", name, len(skipped), skipped, err, wantName, wantSkipped)
		return
	}

	got, err := checkpoint.Read(to)
	if err != nil {
		t.Error(err)
		return
	}
	want := newState(wantStep, true)
	if checkpoint.Digest(append(got.Model, got.Optimizer...)) != checkpoint.Digest(append(want.Model, want.Optimizer...)) {
		t.Errorf("%s differs from the saved state", name)
	}

	if valid, err := checkpoint.ListValid(to); err != nil || valid[len(valid)-1].Name != "update-1" {
		t.Errorf("restored %v, %v; want the oldest kept checkpoint too", valid, err)
	}
	if text, err := os.ReadFile(filepath.Join(to, rundir.JobFile)); err != nil || string(text) != "model: simplenet\n" {
		t.Errorf("the job is %q, %v", text, err)
	}
	left, err := os.ReadDir(filepath.Dir(to))
	if err != nil || len(left) != 1 {
		t.Errorf("the parent directory contains %v, %v; want only the run", left, err)
	}
}

func testRestore(t *testing.T, s checkpoint.Store) {
	c := checkpoint.NewCopies(s)
	r := newRun(t)
	if _, _, err := c.Restore(t.Context(), "20260102-first", filepath.Join(t.TempDir(), "none")); !errors.Is(err, checkpoint.ErrFormat) {
		t.Errorf("nothing to restore: got %v, want ErrFormat", err)
	}

	for step := 1; step <= 3; step++ {
		r.save(step, true)
		r.save(step, false)
		if _, err := c.Sync(t.Context(), r.dir, 3); err != nil {
			t.Fatal(err)
		}
	}
	checkRestore(t, s, "update-3", 0, 3)

	if _, _, err := c.Restore(t.Context(), "20260102-first", r.dir); err == nil {
		t.Error("an existing run was replaced")
	}

	const base = "20260102-first/checkpoints/"
	put(t, s, base+"update-3/optimizer.safetensors", append(get(t, s, base+"update-3/optimizer.safetensors"), 0)) // longer
	checkRestore(t, s, "update-2", 1, 2)

	model := get(t, s, base+"update-2/model.safetensors")
	model[len(model)-1] ^= 1 // one bit
	put(t, s, base+"update-2/model.safetensors", model)
	checkRestore(t, s, "update-1", 2, 1)

	put(t, s, base+"latest", []byte("../../../etc\n"))
	put(t, s, base+"best", []byte("best-9\n"))
	checkRestore(t, s, "update-1", 3, 1)

	put(t, s, base+"update-1/manifest.json", []byte("{}"))
	if name, _, err := c.Restore(t.Context(), "20260102-first", filepath.Join(t.TempDir(), "weights")); err != nil || name != "best-3" {
		t.Errorf("restored %q, %v, want best-3, the only valid copy", name, err)
	}
}

// testIncompleteCopy simulates a killed writer, which leaves partial files without a manifest.
func testIncompleteCopy(t *testing.T, s checkpoint.Store) {
	c := checkpoint.NewCopies(s)
	r := newRun(t)
	r.save(1, false)
	r.checkSync(c, "update-1")
	put(t, s, "20260102-first/checkpoints/update-2/model.safetensors", testPattern(1000))
	checkRestore(t, s, "update-1", 0, 1)

	r.save(2, false)
	r.checkSync(checkpoint.NewCopies(s), "update-2")
	checkRestore(t, s, "update-2", 0, 2)

	put(t, s, "20260102-first/checkpoints/update-0/model.safetensors", testPattern(1000))
	r.save(3, false)
	r.checkSync(c, "update-3")
	if got := list(t, s, "20260102-first/checkpoints/update-0"); got != "" {
		t.Errorf("the killed writer's files %q were not removed", got)
	}
}

func testUserObjects(t *testing.T, s checkpoint.Store) {
	c := checkpoint.NewCopies(s)
	r := newRun(t)
	const base = "20260102-first/checkpoints/"
	keys := []string{base + "update-1/notes.txt", base + "paper/model.safetensors"}
	for _, key := range keys {
		put(t, s, key, []byte("mine"))
	}

	for step := 1; step <= 3; step++ {
		r.save(step, false)
		r.checkSync(c, fmt.Sprint("update-", step))
	}

	checkAbsent(t, s, base+"update-1/model.safetensors")
	for _, key := range keys {
		get(t, s, key)
	}
}
