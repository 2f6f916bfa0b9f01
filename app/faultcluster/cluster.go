package faultcluster

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"mp/coordinator/server"
	"mp/internal/lists"
	"mp/internal/port"
	"mp/internal/process"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
)

// Config describes a cluster of processes on this machine, into which drills inject faults.
type Config struct {
	Program       string   // path of the mp executable
	Environ       []string // environment that the processes inherit, except for its MP_* variables
	Dir           string   // directory for everything the cluster writes
	Data          string   // directory of packs
	GPUs          []string // indices that the workers get in turn; empty: they use the CPU
	Coordinators  int
	IDPrefix      string // prefix of the coordinator IDs; empty: "coordinator"
	MinWorkers    int
	Standby       bool          // slow workers may be put on standby
	FailAfter     time.Duration // heartbeat timeout, after which a silent process counts as failed
	NATS          string        // as --nats
	UseNamespaces bool          // run each process in its own network namespace
	Mbit          float64       // with UseNamespaces: link bandwidth in Mbit/s, and enables firewalls; 0: neither
	Secret        string        // cluster secret for TLS; empty: no TLS
	SmallDiskDir  string        // coordinator directory to mount as a small file system: "data", "runs" or empty
	Seed          uint64        // seeds packet loss
}

// Cluster is a running cluster of processes. Its methods must be called from one goroutine.
// Background goroutines update the fields below Mu.
type Cluster struct {
	Config
	Nodes    []*Node // the coordinators
	Workers  map[string]*process.Process
	Client   *client.Client
	cancel   context.CancelFunc
	wg       sync.WaitGroup
	Machines *Hosts      // simulated hosts, one network namespace each; nil: all processes use loopback
	Disks    []string    // mount points of the small file systems
	ports    []io.Closer // reserved for the coordinators, also while they are down

	Mu      sync.Mutex
	Job     *mppb.Job // as last polled
	detail  *mppb.JobDetail
	Events  []*mppb.Event
	Commits []Commit // one entry per observed change of the committed update
}

// Node is one coordinator. It keeps its address and directory across restarts.
type Node struct {
	ID, Address string
	Environ     []string // additional environment variables
	*process.Process
}

// Commit records when an update was first observed to be committed.
type Commit struct {
	At      time.Time
	Update  uint64
	Workers uint32
}

// Start starts the coordinators and waits for a leader.
func Start(ctx context.Context, c Config) (*Cluster, error) {
	f := &Cluster{Config: c, Workers: map[string]*process.Process{}}
	if err := f.startCoordinators(ctx); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// startCoordinators creates the simulated hosts and small disks, if any, starts the coordinators,
// connects f.Client and waits for a leader.
func (f *Cluster) startCoordinators(ctx context.Context) (err error) {
	if f.UseNamespaces {
		if f.Machines, err = NewHosts(f.Seed, f.Mbit); err != nil {
			return err
		}
	}

	for i := range f.Coordinators {
		n := &Node{ID: cmp.Or(f.IDPrefix, "coordinator") + "-" + strconv.Itoa(i+1)}
		if n.Address, err = f.allocateAddress(n.ID, coordinatorPort); err != nil {
			return err
		}
		f.Nodes = append(f.Nodes, n)
		if f.SmallDiskDir != "" {
			if err := f.mountSmallDisk(filepath.Join(f.Dir, n.ID, f.SmallDiskDir)); err != nil {
				return err
			}
		}
	}

	for _, n := range f.Nodes {
		if err := f.StartNode(n); err != nil {
			return err
		}
	}

	if f.Client, err = f.NewClient(strings.Split(f.Addresses(), ",")...); err != nil {
		return err
	}
	_, err = f.FindLeader(ctx)
	return err
}

// NewClient returns a client of the coordinators at the given addresses.
func (f *Cluster) NewClient(addresses ...string) (*client.Client, error) {
	dial, err := f.dialer()
	if err != nil {
		return nil, err
	}
	return client.NewClient(client.ClientConfig{Addresses: addresses, FailAfter: f.FailAfter, Dial: dial})
}

// allocateAddress returns a listen address for the named process: the given port on its simulated
// host, or else a free loopback port, which stays reserved until Close. It creates the host if
// necessary and, if f.Mbit is set, closes the host's other ports with a firewall.
func (f *Cluster) allocateAddress(name string, number uint16) (string, error) {
	if f.Machines == nil {
		address, reservation, err := port.Reserve()
		if err == nil {
			f.ports = append(f.ports, reservation)
		}
		return address, err
	}
	h, err := f.Machines.GetOrCreate(name)
	if err != nil {
		return "", err
	}
	if f.Mbit > 0 {
		f.Machines.Network.enableFirewall(h, number)
	}
	return h.address(number), nil
}

// dialer returns the function that connects to the coordinators, or nil for plain TCP.
func (f *Cluster) dialer() (func(context.Context, string) (net.Conn, error), error) {
	var dial trust.Dialer
	if f.Machines != nil {
		dial = f.Machines.dial
	}
	if f.Secret == "" {
		return dial, nil
	}
	if dial == nil {
		dial = trust.DialTCP
	}

	a, err := trust.NewAuthority(f.Secret, time.Now)
	if err != nil {
		return nil, err
	}
	me, err := a.Identity(trust.Principal{Role: trust.Client, Name: "drill"})
	if err != nil {
		return nil, err
	}
	return me.WrapDialer(dial, trust.Coordinator), nil
}

// startProcess starts a process on its host. The cluster secret is passed in the environment, so
// that it does not appear in the arguments.
func (f *Cluster) startProcess(name string, args []string, environ ...string) (*process.Process, error) {
	c, err := f.processConfig(name, args, environ)
	if err != nil {
		return nil, err
	}
	return process.Start(c)
}

// processConfig returns the configuration of a process, with its log file, TLS settings and
// simulated host.
func (f *Cluster) processConfig(name string, args, environ []string) (process.Config, error) {
	tls := client.TLSOff
	c := process.Config{Name: name, Program: f.Program, Log: filepath.Join(f.Dir, strings.ReplaceAll(name, " ", "-")+".log")}
	c.Env = append(process.ChildEnv(f.Environ), environ...)
	if f.Secret != "" {
		tls = client.TLSOn
		c.Env = append(c.Env, process.EnvironmentPrefix+"TOKEN="+f.Secret)
	}
	c.Args = append(args, "--tls", tls)

	if f.Machines != nil {
		h, err := f.Machines.GetOrCreate(name)
		if err != nil {
			return c, err
		}
		c.Enter = h.enter // starts the process in the host's network namespace
	}
	return c, nil
}

// StartNode starts or restarts a coordinator.
func (f *Cluster) StartNode(n *Node) error {
	folder := filepath.Join(f.Dir, n.ID)
	args := []string{
		"coordinator", "--id", n.ID, "--listen", n.Address,
		"--data-dir", filepath.Join(folder, "data"), "--runs", filepath.Join(folder, "runs"),
		"--nats", f.NATS, "--http", server.HTTPNone,
		"--min-workers", strconv.Itoa(max(f.MinWorkers, 1)), "--fail-after", f.FailAfter.String(),
	}
	if !f.Standby { // other drills need every worker in the ring, also on a slow link or a busy machine
		args = append(args, "--standby-after", "0")
	}
	if len(f.Nodes) > 1 {
		peers := lists.Map(f.Nodes, func(p *Node) string { return p.ID + "=" + p.Address })
		args = append(args, "--peers", strings.Join(peers, ","))
	}

	p, err := f.startProcess(n.ID, args, n.Environ...)
	if err != nil {
		return err
	}
	n.Process = p
	return nil
}

// RunDirectory returns the job's run directory on a coordinator.
func (f *Cluster) RunDirectory(n *Node) string {
	return filepath.Join(f.Dir, n.ID, "runs", f.JobStatus().GetDirectory())
}

// Addresses returns the coordinators' addresses, comma-separated.
func (f *Cluster) Addresses() string {
	return strings.Join(lists.Map(f.Nodes, func(n *Node) string { return n.Address }), ",")
}

// WorkerName returns the name of a worker, which is also that of its process and host.
func WorkerName(number int) string { return "worker " + strconv.Itoa(number) }

// StartWorker starts or restarts a worker, with extra arguments. Workers are numbered from 1.
func (f *Cluster) StartWorker(number int, extraArgs ...string) (*process.Process, error) {
	return f.StartWorkerWithEnv(number, nil, extraArgs...)
}

// StartWorkerWithEnv is StartWorker with additional environment variables.
func (f *Cluster) StartWorkerWithEnv(number int, environ []string, extraArgs ...string) (*process.Process, error) {
	name := WorkerName(number)
	if f.IsRunning(number) {
		return nil, fmt.Errorf("%s is running", name)
	}

	listen := "127.0.0.1:0"
	if f.Machines != nil {
		var err error
		if listen, err = f.allocateAddress(name, WorkerPort); err != nil {
			return nil, err
		}
	}

	args := slices.Concat([]string{
		"worker", "--restart=false", "--threads", "1",
		"--coordinator", f.Addresses(), "--data", f.Data, "--name", name,
		"--listen", listen, "--scratch", filepath.Join(f.Dir, "scratch-"+strconv.Itoa(number)),
		"--cache", filepath.Join(f.Dir, "cache-"+strconv.Itoa(number)),
	}, f.deviceArgs(number), extraArgs)
	p, err := f.startProcess(name, args, environ...)
	if err != nil {
		return nil, err
	}
	f.Workers[name] = p
	return p, nil
}

// IsRunning reports whether a worker has been started and has not exited.
func (f *Cluster) IsRunning(number int) bool {
	p := f.Workers[WorkerName(number)]
	return p != nil && !p.HasExited()
}

// RunningWorkers returns the worker processes that have not exited, ordered by name.
func (f *Cluster) RunningWorkers() []*process.Process {
	all := slices.SortedFunc(maps.Values(f.Workers), func(a, b *process.Process) int { return strings.Compare(a.Name, b.Name) })
	return slices.DeleteFunc(all, (*process.Process).HasExited)
}

// QueryStatus returns the leader's status.
func (f *Cluster) QueryStatus(ctx context.Context) (s *mppb.ClusterStatus, err error) {
	err = client.CallLeader(ctx, f.Client, func(ctx context.Context, c mppb.ClusterClient) error {
		s, err = c.Status(ctx, &mppb.StatusRequest{})
		return err
	})
	return s, err
}

// FindLeader returns the current raft leader.
func (f *Cluster) FindLeader(ctx context.Context) (*Node, error) {
	s, err := f.QueryStatus(ctx)
	if err != nil {
		return nil, fmt.Errorf("query the leader: %w", err)
	}
	for _, n := range f.Nodes {
		if n.ID == s.Leader {
			return n, nil
		}
	}
	return nil, fmt.Errorf("no leader: the coordinator reports %q", s.Leader)
}

// Submit submits a job and starts the goroutines that collect its status, f.Events and f.Commits.
// It may be called again after that job has finished, which discards what was collected.
func (f *Cluster) Submit(ctx context.Context, s job.Spec) error {
	if f.cancel != nil {
		f.cancel()
		f.wg.Wait()
	}

	text, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("encode the job as JSON: %w", err)
	}
	request := &mppb.SubmitRequest{Spec: text, Key: rand.Text()}
	err = client.CallLeader(ctx, f.Client, func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		f.Job, err = c.Submit(ctx, request)
		return err
	})
	if err != nil {
		return fmt.Errorf("submit: %w", err)
	}

	id := f.Job.Id
	f.Events = nil
	f.Commits = nil
	f.detail = nil
	watch, cancel := context.WithCancel(context.WithoutCancel(ctx))
	f.cancel = cancel
	f.wg.Go(func() { f.watchJob(watch, id) })
	f.wg.Go(func() { f.watchEvents(watch) })
	return nil
}

// Close kills all processes, waits for them and releases the cluster's resources.
func (f *Cluster) Close() {
	if f.cancel != nil {
		f.cancel()
	}
	if f.Client != nil {
		_ = f.Client.Close()
	}
	f.wg.Wait()

	for _, p := range f.RunningWorkers() {
		p.Kill()
	}
	for _, n := range f.Nodes {
		if n.Process != nil {
			n.Kill()
		}
	}

	if f.Machines != nil {
		f.Machines.Close()
	}
	for _, p := range f.ports {
		_ = p.Close()
	}
	f.unmountDisks()
}

// WithLogDir adds the log directory to err, unless err is nil or a cancellation.
func (f *Cluster) WithLogDir(err error) error {
	if err == nil || errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("%w (logs in %s)", err, f.Dir)
}

// RunCommand runs an mp command and decodes its JSON output into result.
func (f *Cluster) RunCommand(ctx context.Context, result any, environ []string, args ...string) error {
	c, err := f.processConfig("client", append(args, "--json"), environ)
	if err != nil {
		return err
	}
	if args[0] == "train" { // mp train is not a client and has no --tls
		c.Args = append(args, "--json")
	}

	var stdout, stderr bytes.Buffer
	c.Log = ""
	c.Stdout = &stdout
	c.Stderr = &stderr

	p, err := process.Start(c)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { p.Signal(syscall.SIGKILL) })()
	<-p.Done
	if p.Code != 0 {
		return fmt.Errorf("mp %s: %s: %s", args[0], p.Cause, bytes.TrimSpace(stderr.Bytes()))
	}
	return json.Unmarshal(stdout.Bytes(), result)
}
