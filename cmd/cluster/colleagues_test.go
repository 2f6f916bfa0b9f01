package cluster

import (
	"encoding/binary"
	"errors"
	"image/png"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/internal/process"
	"mp/internal/rundir"
	"mp/test/cmdtest"
)

const labGroupID = 4700

// runInLab runs mp as a member of a group, and fails the test unless it exits with want.
func (s otherUser) runInLab(user uint32, umask string, want int, args ...string) string {
	s.t.Helper()
	c := exec.Command("sh", append([]string{"-c", "umask " + umask + ` && exec "$@"`, "sh", s.program}, args...)...)
	c.Dir = s.home
	c.Env = append(process.ChildEnv(os.Environ()), "HOME="+s.home, "XDG_CACHE_HOME="+filepath.Join(s.home, "cache"))
	c.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: user, Gid: user, Groups: []uint32{labGroupID}}}
	out, _ := c.CombinedOutput()
	if code := c.ProcessState.ExitCode(); code != want {
		s.t.Fatalf("user %d: %v exited with %d, want %d: %s", user, args, code, want, out)
	}
	return string(out)
}

func TestColleaguesShareRuns(t *testing.T) {
	t.Parallel()
	const ann, bob = 4712, 4713
	s := newOtherUser(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	images := filepath.Join(s.home, "images")
	for i, folder := range []string{"train", "val"} {
		cmdtest.NoiseFolder(t, filepath.Join(images, folder), uint64(8*i), uint64(8*i+8), png.DefaultCompression)
	}
	runs := filepath.Join(s.home, "runs")
	check(os.Mkdir(runs, 0o755))
	check(exec.Command("chmod", "-R", "a+rX", images).Run())
	for _, dir := range []string{s.home, images, runs} {
		check(os.Chown(dir, 0, labGroupID))
		check(os.Chmod(dir, 0o775|fs.ModeSetgid))
	}
	machine := []string{"--cpu", "--workers=1", "--threads=1", "--http=none", "--fail-after=60s"}
	train := append([]string{"train", "images", "--model=resnet8", "--image-size=16", "--batch-size=4", "--shards=1", "--epochs=1", "--pictures=false"}, machine...)

	s.runInLab(ann, "002", exitcode.Done, append(train, "--name=shared")...)
	shared := cmdtest.OnlyMatch(t, filepath.Join(runs, "*-shared"))
	check(filepath.WalkDir(shared, func(path string, entry fs.DirEntry, err error) error {
		check(err)
		info, err := entry.Info()
		check(err)
		want := fs.FileMode(0o664)
		if entry.IsDir() {
			want = 0o775 | fs.ModeDir | fs.ModeSetgid
		}
		if info.Mode() != want {
			t.Errorf("%s has the mode %v, want %v", path, info.Mode(), want)
		}
		if group := info.Sys().(*syscall.Stat_t).Gid; group != labGroupID {
			t.Errorf("%s has the group %d, want %d", path, group, labGroupID)
		}
		return nil
	}))

	check(os.Chmod(filepath.Join(shared, rundir.ClusterFolder, rundir.RaftFolder), 0o700)) // as after a kill
	s.runInLab(bob, "077", exitcode.Done, append([]string{"train", "--resume", shared, "--epochs=2"}, machine...)...)
	s.runInLab(0, "022", exitcode.Done, "evaluate", shared, "--threads=1")
	s.runInLab(ann, "002", exitcode.Done, "evaluate", shared, "--threads=1", "--weights=last", "--split=train")
	if records, _ := filepath.Glob(filepath.Join(shared, rundir.ResultsFolder, "*.json")); len(records) != 2 {
		t.Errorf("got the results %v, want one of root and one of the owner", records)
	}

	s.runInLab(ann, "077", exitcode.Done, append(train, "--name=private")...)
	cmdtest.WantAll(t, s.runInLab(bob, "002", exitcode.Done, "runs", "--slim=finished", "--yes"), "nothing to slim", "permission denied")
	cmdtest.WantAll(t, s.runInLab(bob, "002", exitcode.Done, "runs", "--slim=shared", "--yes"), "removed")

	s.runInLab(ann, "002", exitcode.Done, append(train, "--name=visited")...)
	s.runInLab(bob, "022", exitcode.Done, "report", "visited", "--threads=1")
	s.runInLab(ann, "002", exitcode.Done, "runs", "--remove=visited", "--yes")

	s.runInLab(0, "022", exitcode.Done, append([]string{"train", "--resume=private", "--epochs=2"}, machine...)...)
	s.runInLab(ann, "077", exitcode.Done, append([]string{"train", "--resume=private", "--epochs=3"}, machine...)...)
	s.runInLab(ann, "077", exitcode.Done, "runs", "--remove=private", "--yes")

	check(os.Chmod(shared, 0o755))
	s.runInLab(bob, "002", exitcode.BadInput, "runs", "--remove=shared", "--yes")
}

func TestRootKeepsTheOwnerOfAChangedSecret(t *testing.T) {
	t.Parallel()
	const service = 4714
	s := newOtherUser(t)
	secret := filepath.Join(s.home, server.SecretFile)
	if err := errors.Join(server.WriteSecret(secret, "the first secret of a cluster"), os.Chown(secret, service, service)); err != nil {
		t.Fatal(err)
	}

	s.runInLab(0, "022", exitcode.Done, "token", "change-secret", "--data-dir", s.home)
	info, err := os.Stat(secret)
	if err != nil {
		t.Fatal(err)
	}
	if owner := info.Sys().(*syscall.Stat_t).Uid; owner != service {
		t.Errorf("got the owner %d, want %d", owner, service)
	}
}

func TestColleaguesShareRunsThroughADefaultACL(t *testing.T) {
	t.Parallel()
	const ann, bob = 4712, 4713
	s := newOtherUser(t)
	type entry struct {
		Tag, Permission uint16
		ID              uint32
	}
	const owner, user, group, mask, others = 1, 2, 4, 16, 32
	entries := []entry{{owner, 7, 0}, {user, 7, ann}, {user, 7, bob}, {group, 0, 0}, {mask, 7, 0}, {others, 0, 0}}
	acl, _ := binary.Append([]byte{2, 0, 0, 0}, binary.LittleEndian, entries)
	for _, name := range []string{"system.posix_acl_access", "system.posix_acl_default"} {
		if err := syscall.Setxattr(s.home, name, acl, 0); err != nil {
			t.Skip("no access control lists:", err)
		}
	}

	s.runInLab(ann, "077", exitcode.Done, "data", "synth", "images", "--classes=2", "--train-images=8", "--val-images=4")
	s.runInLab(ann, "077", exitcode.Done, "train", "images", "--model=resnet8", "--image-size=16", "--batch-size=4", "--epochs=1",
		"--cpu", "--workers=1", "--threads=1", "--http=none", "--fail-after=60s", "--name=shared")
	s.runInLab(bob, "077", exitcode.Done, "report", "shared", "--no-compute")
	s.runInLab(ann, "077", exitcode.Done, "report", "shared", "--no-compute")
}
