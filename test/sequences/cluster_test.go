package sequences

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"mp/coordinator/server"
	"mp/internal/glob"
	"mp/internal/process"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// cluster is coordinators and their workers, as child processes.
type cluster struct {
	*shell
	dir             string
	address         string              // of all coordinators, for --coordinator
	nodes, spare    []*node             // the members, and those that can be added
	peers           []string            // the last --peers
	bucket          *bucket             // nil: no copies
	tracker         *tracker            // nil: no MLflow
	faulty          map[target]bool     // the kinds of process whose disks fail in this sequence
	withoutLibtorch []string            // see stubLibtorch
	leader          *client.Client      // for polling, which is too frequent for commands
	failedDisks     []*disk             // that have had a fault
	workers         [maxWorkers]*worker // by slot; nil: none
	started         int                 // workers started so far
}

type worker struct {
	*process.Process
	disk
	cache, scratch string
	mayCrash       bool // a file that it may have mapped was truncated, which raises SIGBUS
}

func (c *cluster) path(elements ...string) string {
	return filepath.Join(c.dir, filepath.Join(elements...))
}

// clientArgs appends the flags that every client command needs.
func (c *cluster) clientArgs(args ...string) []string {
	return append(args, "--coordinator="+c.address, "--wait="+waitTimeout.String(), "--json")
}

func (c *cluster) callLeader(call func(context.Context, grpc.ClientConnInterface) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), *waitTimeout)
	defer cancel()
	return c.leader.Do(ctx, call)
}

// listJobs returns the jobs by ID, including archived ones, but without attacks and fillers.
func (c *cluster) listJobs() (map[string]server.JobInfo, error) {
	jobs := map[string]server.JobInfo{}
	err := c.callLeader(func(ctx context.Context, conn grpc.ClientConnInterface) error {
		for page := uint64(0); ; {
			list, err := mppb.NewClusterClient(conn).Jobs(ctx, &mppb.JobsRequest{Page: page})
			for _, j := range list.GetJobs() {
				if j.Kind == "" && !strings.HasPrefix(j.Directory, fillerPrefix) {
					jobs[j.Id] = server.NewJobInfo(j)
				}
			}
			page = list.GetNextPage()
			if page == 0 {
				return err
			}
		}
	})
	return jobs, err
}

// startProcess starts mp. With d, its disk can fail.
func (c *cluster) startProcess(config process.Config, d *disk) (*process.Process, error) {
	c.logf("mp %s &  # %s", strings.Join(config.Args, " "), config.Name)
	if config.Program = testBinary(); config.Stderr == nil {
		config.Log = c.path(config.Name + ".log")
	}
	config.ExtraEnv = append(config.ExtraEnv, quietRuntime...)
	if config.Args[0] == "verify" { // its replays must be on d
		config.ExtraEnv = append(config.ExtraEnv, "TMPDIR="+c.dir)
	}
	if computes := slices.Contains([]string{"worker", "train", "verify"}, config.Args[0]); !computes {
		config.ExtraEnv = append(config.ExtraEnv, c.withoutLibtorch...)
	}
	if d != nil {
		return d.start(config, c.dir)
	}
	return process.Start(config)
}

// stopProcess signals a process and waits until it has exited.
func (c *cluster) stopProcess(p *process.Process, kill bool) error {
	signal, name := syscall.SIGTERM, "TERM"
	if kill {
		signal, name = syscall.SIGKILL, "KILL"
	}
	c.logf("kill -%s $%s; wait $%[2]s", name, p.Name)
	p.Signal(signal)
	return awaitExit(p)
}

func awaitExit(p *process.Process) error {
	select {
	case <-p.Done:
		return nil
	case <-time.After(*waitTimeout):
		return fmt.Errorf("%s has not exited after %s", p.Name, *waitTimeout)
	}
}

// startWorker starts a worker with an empty cache. It has no supervisor, so that a crash fails the test.
func (c *cluster) startWorker(slot int, data string) error {
	c.started++
	name := fmt.Sprint("worker", c.started)
	w := &worker{cache: c.path(name + "-cache"), scratch: c.path(name + "-scratch")}
	args := []string{
		"worker", "--coordinator=" + c.address, "--name=" + name, "--restart=false", "--threads=1",
		"--cache=" + w.cache, "--scratch=" + w.scratch,
	}
	if c.gpuEnv != nil {
		args = append(args, fmt.Sprint("--gpu=", slot), "--allreduce=ring")
	} else {
		args = append(args, "--cpu", fmt.Sprint("--slot=", slot))
	}
	if data != "" {
		args = append(args, "--data="+data)
	}
	var err error
	if w.Process, err = c.startProcess(process.Config{Name: name, Env: c.gpuEnv, Args: args}, c.diskOf(onWorker, &w.disk)); err == nil {
		c.workers[slot] = w
	}
	return err
}

// killAndRestart kills a worker and starts it again with the same cache, as its supervisor would.
func (c *cluster) killAndRestart(w *worker) error {
	if err := c.stopProcess(w.Process, true); err != nil {
		return err
	}
	p, err := c.startProcess(process.Config{Name: w.Name, Env: c.gpuEnv, Args: w.Args}, c.diskOf(onWorker, &w.disk))
	if err == nil {
		w.Process = p
	}
	return err
}

// corruptCache inverts a byte of every training pack in a worker's cache, or deletes the pack if
// offset is negative.
func (c *cluster) corruptCache(w *worker, offset float64) error {
	packs, err := glob.In(w.cache, "*/train*.pack")
	if err != nil {
		return err
	}
	for _, path := range packs {
		if offset < 0 {
			c.logf("rm %s", path)
			err = os.Remove(path)
		} else {
			c.logf("# %s %s at %.2f", altered, path, offset)
			err = invertByte(path, offset)
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) { // the worker may have discarded it after earlier corruption
			return err
		}
	}
	return nil
}

func invertByte(path string, offset float64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	b, at := make([]byte, 1), int64(offset*float64(info.Size()))
	if _, err := f.ReadAt(b, at); err != nil {
		return err
	}
	_, err = f.WriteAt([]byte{^b[0]}, at)
	return err
}

func (c *cluster) processes() (all []*process.Process) {
	for _, n := range c.nodes {
		if n.Process != nil {
			all = append(all, n.Process)
		}
	}
	for _, w := range c.runningWorkers() {
		all = append(all, w.Process)
	}
	return all
}

func (c *cluster) runningWorkers() []*worker {
	return slices.DeleteFunc(slices.Clone(c.workers[:]), func(w *worker) bool { return w == nil })
}

// checkProcesses returns an error if a process has exited unexpectedly.
func (c *cluster) checkProcesses() error {
	for _, p := range c.processes() {
		select {
		case <-p.Done:
			if err := c.handleExit(p); err != nil {
				return err
			}
		default:
		}
	}
	return nil
}

// handleExit restarts a worker that a truncated file has crashed. Any other exit is an error.
func (c *cluster) handleExit(p *process.Process) error {
	log, _ := os.ReadFile(p.Log)
	for _, w := range c.workers {
		if w != nil && w.Process == p && w.mayCrash && strings.Contains(string(log), "SIGBUS") {
			w.mayCrash = false
			return c.killAndRestart(w)
		}
	}
	return fmt.Errorf("%s exited unexpectedly: %s", p.Name, p.Cause)
}

// poll calls done until it returns true or an error, a process exits, or -patience elapses.
func (c *cluster) poll(what string, done func() (bool, error)) error {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(*waitTimeout); ; <-tick.C {
		if err := c.checkProcesses(); err != nil {
			return err
		}
		if ok, err := done(); ok || err != nil {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("waited %s for %s", *waitTimeout, what)
		}
	}
}

// close kills all processes.
func (c *cluster) close() { c.stopAll(syscall.SIGKILL) }

func (c *cluster) stopAll(signal syscall.Signal) {
	for _, p := range c.processes() {
		p.Signal(signal)
	}
	for _, p := range c.processes() {
		<-p.Done
	}
}

// logTails returns the last lines that each running process logged.
func (c *cluster) logTails() string {
	var text strings.Builder
	for _, p := range c.processes() {
		fmt.Fprintf(&text, "%s.log:\n    %s\n", p.Name, strings.Join(process.LastLines(p.Log, 15), "\n    "))
	}
	return text.String()
}
