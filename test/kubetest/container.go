package kubetest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// ContainerInitArg is the first argument with which the program re-executes itself as a container.
// The program must then call RunContainerInit.
const ContainerInitArg = "contain"

// container is the specification of a container. It is passed to the child process as JSON.
type container struct {
	Image    string // directory with the image's root file system
	Scratch  string // empty directory in which the container's root is assembled
	Hostname string
	Network  string   // path of the pod's network namespace
	Args     []string // the program's path in the image, then its arguments
	Env      []string // the complete environment
	Mounts   []mount
	User     int // user and group ID
}

// mount is a bind mount of a file or directory.
type mount struct {
	Source, Target string
	ReadOnly       bool
}

// process is a running container.
type process struct {
	cmd      *exec.Cmd
	done     chan struct{} // closed when the process has exited
	exitCode int           // exit code, or 128 plus the signal number
}

// signal sends s to the container's process.
func (p *process) signal(s syscall.Signal) { _ = p.cmd.Process.Signal(s) } // it may have exited

// start runs the container with its output going to out. It gets its own mount, UTS, PID and IPC
// namespaces, and joins the pod's network. in may be nil.
func (c container) start(in io.Reader, out, errs io.Writer) (*process, error) {
	spec, err := json.Marshal(c)
	if err != nil {
		return nil, err
	}
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(program, ContainerInitArg, string(spec))
	cmd.Stdin, cmd.Stdout, cmd.Stderr = in, out, errs
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWUTS | syscall.CLONE_NEWPID | syscall.CLONE_NEWIPC,
		Pdeathsig:  syscall.SIGKILL, Setpgid: true,
	}
	p := &process{cmd: cmd, done: make(chan struct{})}
	started := make(chan error, 1)
	go func() { // Pdeathsig fires when the creating thread exits, so keep that thread locked
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err != nil {
			return
		}
		_ = cmd.Wait() // the result is read from ProcessState
		if w, ok := cmd.ProcessState.Sys().(syscall.WaitStatus); ok && w.Signaled() {
			p.exitCode = 128 + int(w.Signal())
		} else {
			p.exitCode = cmd.ProcessState.ExitCode()
		}
		close(p.done)
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", c.Hostname, err)
	}
	return p, nil
}

// RunContainerInit is the child's side of container.start. It reads the specification from the second
// argument and never returns.
func RunContainerInit() {
	var c container
	err := json.Unmarshal([]byte(os.Args[2]), &c)
	if err == nil {
		err = c.exec()
	}
	fmt.Fprintf(os.Stderr, "kubetest: cannot start %s: %v\n", c.Hostname, err)
	os.Exit(128)
}

// exec assembles the root file system, chroots into it, drops all privileges and replaces this
// process with the container's program.
func (c container) exec() error {
	runtime.LockOSThread()
	if err := joinNetwork(c.Network); err != nil {
		return fmt.Errorf("join the pod's network: %w", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("make the mounts private: %w", err)
	}
	if err := unix.Mount("root", c.Scratch, "tmpfs", 0, "mode=755"); err != nil {
		return fmt.Errorf("mount a root: %w", err)
	}
	if err := c.mountImage(); err != nil {
		return err
	}
	if err := c.mountDevices(); err != nil {
		return err
	}
	for _, m := range c.Mounts {
		if err := c.bindMount(m); err != nil {
			return err
		}
	}
	if err := unix.Mount("", c.Scratch, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""); err != nil {
		return fmt.Errorf("make the root read-only: %w", err)
	}
	if err := unix.Sethostname([]byte(c.Hostname)); err != nil {
		return err
	}
	if err := unix.Chroot(c.Scratch); err != nil {
		return err
	}
	if err := unix.Chdir("/"); err != nil {
		return err
	}
	err := errors.Join(
		unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0),
		syscall.Setgroups(nil),
		syscall.Setresgid(c.User, c.User, c.User),
		syscall.Setresuid(c.User, c.User, c.User),
	)
	if err != nil {
		return fmt.Errorf("become user %d: %w", c.User, err)
	}
	if err := unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0); err != nil { // changing the user has cleared it
		return err
	}
	return syscall.Exec(c.Args[0], c.Args, c.Env)
}

// mountImage bind-mounts the image's directories into the root. /etc is copied instead, because
// mount points are created in it.
func (c container) mountImage() error {
	entries, err := os.ReadDir(c.Image)
	if err != nil {
		return fmt.Errorf("read the image: %w", err)
	}
	for _, e := range entries {
		source, target := filepath.Join(c.Image, e.Name()), filepath.Join(c.Scratch, e.Name())
		switch {
		case slices.Contains([]string{"dev", "proc", "sys", "tmp"}, e.Name()):
			err = os.Mkdir(target, 0o755)
		case e.Name() == "etc":
			err = os.CopyFS(target, os.DirFS(source))
		case e.IsDir():
			if err = os.Mkdir(target, 0o755); err == nil {
				err = c.bindMount(mount{Source: source, Target: "/" + e.Name(), ReadOnly: true})
			}
		default:
			continue // mp's images have only directories at the top level
		}
		if err != nil {
			return fmt.Errorf("mount /%s of the image: %w", e.Name(), err)
		}
	}
	return nil
}

// mountDevices mounts /proc and the basic devices.
func (c container) mountDevices() error {
	if err := unix.Mount("proc", filepath.Join(c.Scratch, "proc"), "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return fmt.Errorf("mount /proc: %w", err)
	}
	for _, name := range []string{"null", "zero", "random", "urandom"} {
		path := filepath.Join("/dev", name)
		if err := c.bindMount(mount{Source: path, Target: path}); err != nil {
			return err
		}
	}
	return os.Symlink("/proc/self/fd/1", filepath.Join(c.Scratch, "dev", "stdout")) // as the OCI runtime specification requires
}

// bindMount mounts a path of the node into the container's root.
func (c container) bindMount(m mount) error {
	target := filepath.Join(c.Scratch, m.Target)
	info, err := os.Stat(m.Source)
	if err != nil {
		return fmt.Errorf("mount %s: %w", m.Target, err)
	}
	if info.IsDir() {
		err = os.MkdirAll(target, 0o755)
	} else if err = os.MkdirAll(filepath.Dir(target), 0o755); err == nil {
		var f *os.File
		if f, err = os.OpenFile(target, os.O_CREATE, 0o644); err == nil {
			err = f.Close()
		}
	}
	if err != nil {
		return fmt.Errorf("mount %s: %w", m.Target, err)
	}
	if err := unix.Mount(m.Source, target, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("mount %s at %s: %w", m.Source, m.Target, err)
	}
	if m.ReadOnly {
		if err := unix.Mount("", target, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""); err != nil {
			return fmt.Errorf("mount %s read-only: %w", m.Target, err)
		}
	}
	return nil
}
