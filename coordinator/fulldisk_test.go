package coordinator

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"mp/coordinator/membership"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

// fullDiskVariable marks the child process of TestRealFullDisk.
const fullDiskVariable = "MPTEST_FULL_DISK_CHILD"

// The kernel fails the writes, so that the recovery of the real log store is tested too. Mounts and limits affect a
// whole process, so each case runs in a child.
func TestRealFullDisk(t *testing.T) {
	t.Parallel()
	isChild := os.Getenv(fullDiskVariable) != ""

	t.Run("limit", func(t *testing.T) { // needs no privilege, so it never skips
		t.Parallel()
		if isChild {
			testRecoveryFromFullDisk(t, t.TempDir(), syscall.EFBIG, func() func() error { return limitFileSize(t) })
		} else if err := runInChild(t, nil); err != nil {
			t.Fatal(err)
		}
	})

	for name, test := range map[string]func(t *testing.T){
		"tmpfs": func(t *testing.T) { // too small for a reserve
			dir := mountDisk(t, "1500k")
			testRecoveryFromFullDisk(t, dir, syscall.ENOSPC, func() func() error { return fillDisk(t, dir) })
		},
		"reserve": func(t *testing.T) { testRemovalFromFullDisk(t, mountDisk(t, "20m")) },
		"upload":  func(t *testing.T) { testUploadThatDoesNotFit(t, mountDisk(t, "2m")) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if isChild {
				test(t)
				return
			}
			err := runInChild(t, &syscall.SysProcAttr{
				Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS,
				UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
				GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
			})
			if err != nil {
				t.Skipf("needs user namespaces: %v", err)
			}
		})
	}
}

func mountDisk(t *testing.T, size string) string {
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size="+size); err != nil {
		t.Skipf("needs mounts in user namespaces: %v", err)
	}
	t.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })
	return dir
}

func testRemovalFromFullDisk(t *testing.T, dir string) {
	c := newCluster(t, 1, func(cfg *Config) {
		longHeartbeatTimeout(cfg)
		cfg.DataDir = filepath.Join(dir, "raft")
		cfg.RunsDir = filepath.Join(dir, "runs")
	})
	n := c.leader()
	job := c.submit(testSpec).Id
	fillDisk(t, dir)
	testutil.WaitUntil(t, "an event names the disk", func() bool { return strings.Contains(c.eventLog(n), n.cfg.RunsDir+" is full") })
	for range 300 {
		c.controlJob(job, mppb.SteerRequest_PAUSE, codes.OK)
		c.controlJob(job, mppb.SteerRequest_RESUME, codes.OK)
	}
	c.cancelJob(job)
	c.controlJob(job, mppb.SteerRequest_REMOVE, codes.OK)
	testutil.WaitUntil(t, "the run is deleted", func() bool {
		left, err := os.ReadDir(filepath.Join(n.cfg.RunsDir, "run"))
		return errors.Is(err, os.ErrNotExist) || err == nil && len(left) == 0
	})
}

// The disk has free space again as soon as the upload has failed.
func testUploadThatDoesNotFit(t *testing.T, dir string) {
	c := newCluster(t, 1, func(cfg *Config) {
		longHeartbeatTimeout(cfg)
		cfg.RunsDir = dir
	})
	job := c.submit(testSpec).Id
	c.startUploader()
	if err := c.uploadCheckpoint(job, "update-00000001", "latest", 1, strings.Repeat("w", 3<<20)); err == nil {
		t.Fatal("the checkpoint was stored")
	}

	want := dir + " is full"
	testutil.WaitUntil(t, "an event of the job names the disk", func() bool {
		return slices.ContainsFunc(c.show(job).Events, func(e *mppb.Event) bool { return strings.Contains(e.Text, want) })
	})
	if got := c.show(job).Job.Reason; !strings.Contains(got, want) {
		t.Errorf("got the reason %q, want %q", got, want)
	}

	if err := syscall.Mount("", dir, "", syscall.MS_REMOUNT, "size=10m"); err != nil {
		t.Fatal(err)
	}
	testutil.WaitUntil(t, "the reason is withdrawn", func() bool { return !strings.Contains(c.show(job).Job.Reason, want) })
}

// runInChild repeats the test in a new process and adopts its result. It returns an error if the process cannot start.
func runInChild(t *testing.T, attributes *syscall.SysProcAttr) error {
	child := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.v", "-test.run", t.Name())
	child.Env = append(os.Environ(), fullDiskVariable+"=1")
	child.SysProcAttr = attributes
	output, err := child.CombinedOutput()
	switch {
	case child.Process == nil:
		return err
	case err != nil:
		t.Fatalf("%v\n%s", err, output)
	case bytes.Contains(output, []byte("--- SKIP: "+t.Name())):
		t.Skipf("%s", output)
	case !bytes.Contains(output, []byte("--- PASS: "+t.Name())):
		t.Fatalf("the child did not run the test:\n%s", output)
	}
	return nil
}

// limitFileSize makes this process's writes beyond the header of a raft log fail.
func limitFileSize(t *testing.T) (undo func() error) {
	var old syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &old); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 8 << 10, Max: old.Max}); err != nil {
		t.Fatal(err)
	}
	return func() error { return syscall.Setrlimit(syscall.RLIMIT_FSIZE, &old) }
}

// fillDisk uses up the space of the small file system at dir.
func fillDisk(t *testing.T, dir string) (undo func() error) {
	filler := filepath.Join(dir, "filler")
	if err := os.WriteFile(filler, make([]byte, 20<<20), 0o644); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("fill the disk: got %v, want %v", err, syscall.ENOSPC)
	}
	return func() error { return os.Remove(filler) }
}

// testRecoveryFromFullDisk runs a node with its raft log in dir, where fill makes writes fail with want.
func testRecoveryFromFullDisk(t *testing.T, dir string, want syscall.Errno, fill func() (undo func() error)) {
	c := newCluster(t, 1, func(cfg *Config) {
		longHeartbeatTimeout(cfg)
		cfg.DataDir = filepath.Join(dir, "raft")
	})
	n := c.leader()
	job := c.submit(testSpec)
	a := c.startWorker("cpu:0")
	testutil.WaitUntil(t, "the worker trains", func() bool { return a.inView(1) })
	for round := range 3 {
		undo := fill()
		testutil.WaitUntil(t, "a write fails", func() bool {
			n.AddNote(c.context(), membership.Note{Text: strings.Repeat("x", 500)}) // use up the log's free pages
			cause := n.logs.failureCause()
			if cause != "" && !strings.Contains(cause, want.Error()) {
				t.Errorf("round %d: got the cause %q, want %q", round, cause, want)
			}
			return cause != ""
		})
		time.Sleep(time.Second) // keep running on the full disk
		if err := undo(); err != nil {
			t.Fatal(err)
		}
		testutil.WaitUntil(t, "the node is the leader again", n.IsLeader)
		update := c.show(job.Id).Job.Update
		testutil.WaitUntil(t, "the job progresses", func() bool { return c.show(job.Id).Job.Update > update })
	}
	before := c.show(job.Id).Job.Update
	c.stopNode(n, ErrCrash)
	c.startNode(n)
	c.leader()
	if after := c.show(job.Id).Job.Update; after < before {
		t.Errorf("after a restart the job is at update %d, before it was at %d", after, before)
	}
}
