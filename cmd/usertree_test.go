package cmd

import (
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"mp/cmd/cli"
	"mp/test/cmdtest"
)

// userTree is a working directory with a user's files, in which commands run. It checks the tree after each.
type userTree struct {
	umask   fs.FileMode
	foreign map[string]treeEntry // what mp must not change
	checked map[string]bool      // the entries that mp created, and whose modes were checked
	covered map[string]bool      // the paths of the commands that have run
}

// treeEntry is the state of a file. Any write changes it.
type treeEntry struct {
	mode     fs.FileMode
	inode    uint64
	size     int64
	modified int64
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newUserTree enters an empty tree, which also has the caches, and sets the umask until the test ends.
func newUserTree(t *testing.T, umask fs.FileMode, covered map[string]bool) *userTree {
	root := t.TempDir()
	t.Chdir(root)
	t.Setenv("XDG_CACHE_HOME", filepath.Join(root, "cache"))
	t.Setenv("HF_HUB_CACHE", filepath.Join(root, "hub"))
	t.Setenv("HF_HUB_OFFLINE", "1")
	previous := syscall.Umask(int(umask))
	t.Cleanup(func() { syscall.Umask(previous) })
	return &userTree{umask: umask, foreign: map[string]treeEntry{}, checked: map[string]bool{}, covered: covered}
}

// scanTree returns the entries below dir, by their paths in it.
func scanTree(dir string) map[string]treeEntry {
	entries := map[string]treeEntry{}
	_ = filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil || path == dir { // a running coordinator removes files
			return nil
		}
		e := treeEntry{mode: info.Mode(), inode: info.Sys().(*syscall.Stat_t).Ino}
		if info.Mode().IsRegular() {
			e.size = info.Size()
			e.modified = info.ModTime().UnixNano()
		}
		name, _ := filepath.Rel(dir, path)
		entries[name] = e
		return nil
	})
	return entries
}

func listTree(dir string) []string { return slices.Sorted(maps.Keys(scanTree(dir))) }

// act makes whatever change creates or alters the user's.
func (u *userTree) act(change func()) {
	before := scanTree(".")
	change()
	after := scanTree(".")
	maps.DeleteFunc(u.foreign, func(path string, _ treeEntry) bool { return after[path] == treeEntry{} })
	for path, e := range after {
		if e != before[path] && !serverFiles.MatchString(path) {
			u.foreign[path] = e
		}
	}
}

// write creates a file of the user's.
func (u *userTree) write(t *testing.T, path string, content []byte) {
	t.Helper()
	u.act(func() {
		must(t, os.MkdirAll(filepath.Dir(path), 0o777))
		must(t, os.WriteFile(path, content, 0o666))
	})
}

// measureCopies returns the size of mp's files in a dataset and in the cache.
func (u *userTree) measureCopies(dataset string) (bytes int64) {
	isCounted := map[uint64]bool{} // hard links take no space
	for path, e := range scanTree(".") {
		_, isForeign := u.foreign[path]
		isCopy := strings.HasPrefix(path, dataset+"/") || strings.HasPrefix(path, "cache/")
		if isCopy && !isForeign && !isCounted[e.inode] {
			isCounted[e.inode] = true
			bytes += e.size
		}
	}
	return bytes
}

var (
	// serverFiles are those that a coordinator or worker writes in the background.
	serverFiles = regexp.MustCompile(`^(state|cluster-runs|scratch|worker-cache)(/|$)`)
	// privateFiles hold secrets, uploaded datasets, or the copies of private images. What is in them is private too.
	privateFiles = regexp.MustCompile(`^private/.*\.pack|^(scratch|worker-cache/[^/.]+|cluster-runs/\.shared|(state|restored)/(secret|raft|nats))$|\.(backup|token)$`)
	// internalFiles may be private, because no other user has a use for them.
	internalFiles = regexp.MustCompile(`^(private|state|restored|scratch|worker-cache|cache|cluster-runs/\.\w+)(/|$)|/(cluster|workers/\d+)(/|$)`)
	// datasetFiles are in the datasets that other tools load.
	datasetFiles = regexp.MustCompile(`^(photos|private)/`)
)

// run runs a command line, which must exit with code, and checks the tree. It returns the standard output and error.
func (u *userTree) run(t *testing.T, code int, line string) string {
	t.Helper()
	args := strings.Fields(line)
	u.cover(t, args)
	got, stdout, stderr := cmdtest.Run(args...)
	u.check(t, line)
	if got != code {
		t.Fatalf("mp %s: exit code %d, want %d\n%s%s", line, got, code, stdout, stderr)
	}
	return stdout + stderr
}

func (u *userTree) cover(t *testing.T, args []string) {
	c, _, err := newTree(cli.NewEnv(io.Discard, io.Discard, noEnv)).Find(args)
	must(t, err)
	u.covered[c.CommandPath()] = true
}

// check compares the tree with the rules that hold for every command.
func (u *userTree) check(t *testing.T, line string) {
	t.Helper()
	now := scanTree(".")
	for path, want := range u.foreign {
		if now[path] != want {
			t.Errorf("mp %s changed the user's %s: %+v, want %+v", line, path, now[path], want)
			delete(u.foreign, path)
		}
	}

	for path, e := range now {
		if _, isForeign := u.foreign[path]; isForeign || u.checked[path] || e.mode&fs.ModeSymlink != 0 {
			continue
		}
		u.checked[path] = true
		ordinary := 0o666 &^ u.umask
		if e.mode.IsDir() {
			ordinary = 0o777 &^ u.umask
		}

		switch mode := e.mode.Perm(); {
		case e.mode.IsDir() && datasetFiles.MatchString(path):
			t.Errorf("mp %s created the folder %s in a dataset", line, path)
		case strings.Contains(path, ".writing-") && !serverFiles.MatchString(path):
			t.Errorf("mp %s left %s", line, path)
		case privateFiles.MatchString(path):
			if mode&0o077 != 0 {
				t.Errorf("mp %s created %s with mode %#o, want a private one", line, path, mode)
			}
		case mode&^ordinary == 0 && internalFiles.MatchString(path):
		case mode != ordinary:
			t.Errorf("mp %s created %s with mode %#o, want %#o", line, path, mode, ordinary)
		}
	}
}
