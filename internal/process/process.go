package process

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"mp/internal/perm"
)

// Config describes a child process.
type Config struct {
	Name     string     // display name, such as "worker 1"
	Program  string     // path
	Args     []string   // without the program's name
	Env      []string   // complete environment; if nil, ChildEnv of this process's
	ExtraEnv []string   // variables added to the environment
	Log      string     // file to which stdout and stderr are appended; if empty, they are inherited
	Files    []*os.File // inherited as file descriptors 3, 4 and so on
	// Stdout and Stderr, if not nil, replace the inherited outputs.
	Stdout, Stderr io.Writer
	// Enter, if not nil, runs on the OS thread that starts the child, for example to enter a
	// namespace. That thread exits with the child.
	Enter func() error
}

// Process is a running child. It has its own process group, so that Ctrl-C in a terminal reaches
// only the parent. It is killed when the parent exits for any reason.
type Process struct {
	Config
	Pid       int
	startTime time.Time
	Done      chan struct{} // closed on exit, after the fields below are set
	Code      int           // exit code; -1: killed by a signal
	Cause     string        // "exit code 1", "signal: killed"
	// OutOfMemory is set by a Supervisor if the kernel's OOM killer ended the process.
	OutOfMemory bool
	KilledBy    syscall.Signal // 0 if it exited normally
	uptime      time.Duration
	stuckCall   string // set by a Supervisor if the process exited because this call missed its deadline

	// DeviceFailure is set by a Supervisor to the persistent GPU error for which the process exited.
	DeviceFailure  string
	HardwareFailed bool // the GPU or its driver caused DeviceFailure

	handle *os.Process
}

// Start starts a child process. Wait on Done for its exit.
func Start(c Config) (*Process, error) {
	p := &Process{Config: c, Done: make(chan struct{})}
	started := make(chan error, 1)
	go p.run(started)
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", c.Name, err)
	}
	return p, nil
}

// run starts the child, sends the result of that to started, waits for the child, and then sets the
// exit fields and closes Done. It appends a marker line to the log at the start and at the exit. It
// stays locked to its OS thread, because Linux sends Pdeathsig when the thread that started the
// child exits.
func (p *Process) run(started chan<- error) {
	runtime.LockOSThread()
	if p.Enter == nil {
		defer runtime.UnlockOSThread()
	} else if err := p.Enter(); err != nil {
		started <- err
		return
	}

	c := exec.Command(p.Program, p.Args...)
	c.Stdout = cmp.Or[io.Writer](p.Stdout, os.Stdout)
	c.Stderr = cmp.Or[io.Writer](p.Stderr, os.Stderr)
	c.Env = p.Env
	c.ExtraFiles = p.Files
	log := io.Discard // arguments may include a token
	if p.Log != "" {
		file, err := OpenLog(p.Log)
		if err != nil {
			started <- err
			return
		}
		defer file.Close()
		log = file
		c.Stdout = file
		c.Stderr = file
	}

	if c.Env == nil {
		c.Env = ChildEnv(c.Environ())
	}
	c.Env = slices.Concat(c.Env, p.ExtraEnv)
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}

	p.startTime = time.Now()
	commandLine := strings.Join(append([]string{filepath.Base(p.Program)}, p.Args...), " ")
	fmt.Fprintf(log, "-- %s %s\n", p.startTime.Format(time.DateTime), commandLine)
	if err := c.Start(); err != nil {
		started <- err
		return
	}
	p.Pid = c.Process.Pid
	p.handle = c.Process
	started <- nil

	err := c.Wait()
	p.Code = c.ProcessState.ExitCode()
	p.Cause = c.ProcessState.String()
	p.uptime = time.Since(p.startTime)
	if w, ok := c.ProcessState.Sys().(syscall.WaitStatus); ok && w.Signaled() {
		p.KilledBy = w.Signal()
	}
	if _, hasExited := errors.AsType[*exec.ExitError](err); err != nil && !hasExited {
		p.Code = -1
		p.Cause = err.Error()
	}

	fmt.Fprintf(log, "-- %s%s%s\n", time.Now().Format(time.DateTime), exitMarker, p.Cause)
	close(p.Done)
}

// ExitReason describes why the process exited.
func (p *Process) ExitReason() string {
	if p.OutOfMemory {
		return "out of memory (killed by the kernel)"
	}
	return cmp.Or(p.DeviceFailure, p.stuckCall, p.Cause)
}

// Signal sends s to the child. It does nothing if the child has exited.
func (p *Process) Signal(s syscall.Signal) { _ = p.handle.Signal(s) }

// stop sends SIGTERM, then SIGKILL after grace, and waits for the child to exit.
func (p *Process) stop(grace time.Duration) {
	p.Signal(syscall.SIGTERM)
	select {
	case <-p.Done:
	case <-time.After(grace):
		p.Kill()
	}
}

// Log size limits in bytes.
const (
	maxLogBytes  = 16 << 20 // a larger log is rotated at the next start
	logTailBytes = 1 << 20  // read by LastLines; fits the stack traces of a few thousand goroutines
)

// OpenLog opens a log for appending. It first rotates a large log to path.old, replacing the
// previous one.
func OpenLog(path string) (*os.File, error) {
	if info, err := os.Stat(path); err == nil && info.Size() > maxLogBytes {
		if err := os.Rename(path, path+".old"); err != nil {
			return nil, err
		}
	}
	return os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, perm.File)
}

// LastLine returns the last line of a child's output, without the command prefix.
func LastLine(log, name string) string {
	lines := LastLines(log, 1)
	if len(lines) == 0 {
		return name + " exited without output; see " + log
	}
	return strings.TrimPrefix(lines[0], "mp worker: ")
}

// LastLines returns up to n final lines of a child's output since its last start, without the start
// and exit markers. After a crash, the last line is its cause.
func LastLines(path string, n int) []string {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()

	if end, err := f.Seek(0, io.SeekEnd); err == nil {
		if _, err := f.Seek(max(0, end-logTailBytes), io.SeekStart); err != nil {
			return nil
		}
	}
	text, err := io.ReadAll(io.LimitReader(f, logTailBytes))
	if err != nil {
		return nil
	}

	var lines []string
	for line := range bytes.Lines(text) {
		s := strings.TrimRight(string(line), "\r\n")
		isMarker := strings.HasPrefix(s, "-- ")
		switch {
		case isMarker && !strings.Contains(s, exitMarker): // a new start
			lines = nil
		case !isMarker && strings.TrimSpace(s) != "":
			lines = append(lines, s)
		}
	}

	lines = summarizeCrashDump(lines)
	return lines[max(0, len(lines)-n):]
}

// exitMarker distinguishes the log line written at a process's exit from the one written at its
// start.
const exitMarker = " ended: "

// ChildEnv returns environ without the variables that child processes must not inherit: those that
// set flags, and S3 and MLflow credentials. It also disables the EC2 instance role.
func ChildEnv(environ []string) []string {
	return append(slices.DeleteFunc(slices.Clone(environ), func(s string) bool {
		return strings.HasPrefix(s, EnvironmentPrefix) || strings.HasPrefix(s, "AWS_") || strings.HasPrefix(s, "MLFLOW_TRACKING_")
	}), "AWS_EC2_METADATA_DISABLED=true")
}

// EnvironmentPrefix is the prefix of the environment variables that set flags.
const EnvironmentPrefix = "MP_"

// HasExited reports whether p.Done is closed.
func (p *Process) HasExited() bool {
	select {
	case <-p.Done:
		return true
	default:
		return false
	}
}

// Kill sends SIGKILL, and waits for the process to exit.
func (p *Process) Kill() {
	p.Signal(syscall.SIGKILL)
	<-p.Done
}
