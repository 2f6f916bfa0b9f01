package drill

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/internal/port"
	"mp/job"
	"mp/localcluster"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// TestClusterConfig describes a cluster of processes on this machine, into which drills inject faults.
type TestClusterConfig struct {
	Program      string // this one
	Dir          string // for everything the cluster writes
	Data         string // folder of packs
	Coordinators int
	called       string // what their names begin with; empty: coordinator
	minWorkers   int
	standby      bool
	FailAfter    time.Duration
	NATS         string  // as --nats
	hosts        bool    // each process on a host of its own; else all on this one
	mbit         float64 // with hosts: the rate of every link, and each host has a firewall; 0: neither
	secret       string  // of a cluster that uses TLS; empty: it does not
	small        string  // folder of each coordinator that is a small disk of its own: data or runs; empty: none
	seed         uint64  // of what the network does
}

// TestCluster is a running cluster of processes. Its methods are for one goroutine; what it watches is gathered by others.
type TestCluster struct {
	TestClusterConfig
	Nodes    []*Node
	Workers  map[string]*localcluster.Process
	Client   *client.Client
	cancel   context.CancelFunc
	wait     sync.WaitGroup
	machines *hosts      // nil: all are on this machine's
	disks    []string    // small ones, to be unmounted
	ports    []io.Closer // reserved for the coordinators, also while they are down

	Mu     sync.Mutex
	job    *mppb.Job // as last seen
	detail *mppb.JobDetail
	Events []*mppb.Event
	Steps  []commit // one entry whenever more updates were seen to be committed
}

// Node is one coordinator; it keeps its address and its folder through every life.
type Node struct {
	ID, Address string
	environ     []string // beside what all have
	*localcluster.Process
}

// commit is the moment at which an update was seen to be committed.
type commit struct {
	at      time.Time
	Update  uint64
	workers uint32
}

// NewTestCluster starts the coordinators and waits for a leader.
func NewTestCluster(ctx context.Context, c TestClusterConfig) (*TestCluster, error) {
	f := &TestCluster{TestClusterConfig: c, Workers: map[string]*localcluster.Process{}}
	if err := f.begin(ctx); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func (f *TestCluster) begin(ctx context.Context) (err error) {
	if f.hosts {
		if f.machines, err = newHosts(f.seed, f.mbit); err != nil {
			return err
		}
	}
	for i := range f.Coordinators {
		n := &Node{ID: cmp.Or(f.called, "coordinator") + "-" + strconv.Itoa(i+1)}
		if n.Address, err = f.place(n.ID, coordinatorPort); err != nil {
			return err
		}
		f.Nodes = append(f.Nodes, n)
		if f.small != "" {
			if err := f.smallDisk(filepath.Join(f.Dir, n.ID, f.small)); err != nil {
				return err
			}
		}
	}
	for _, n := range f.Nodes {
		if err := f.startNode(n); err != nil {
			return err
		}
	}
	if f.Client, err = f.clientOf(strings.Split(f.addresses(), ",")...); err != nil {
		return err
	}
	_, err = f.leader(ctx)
	return err
}

// clientOf is a client of the coordinators at some addresses.
func (f *TestCluster) clientOf(addresses ...string) (*client.Client, error) {
	dial, err := f.dialer()
	if err != nil {
		return nil, err
	}
	return client.NewClient(client.ClientConfig{Addresses: addresses, FailAfter: f.FailAfter, Dial: dial})
}

// place is where a process listens that has a name: on its host, or at a free port of this machine.
func (f *TestCluster) place(name string, number uint16) (string, error) {
	if f.machines == nil {
		address, reservation, err := port.Reserve()
		if err == nil {
			f.ports = append(f.ports, reservation)
		}
		return address, err
	}
	h, err := f.machines.at(name)
	if err != nil {
		return "", err
	}
	if f.mbit > 0 {
		f.machines.network.firewall(h, number)
	}
	return h.address(number), nil
}

// dialer is how the drill reaches the coordinators; nil: by plain TCP.
func (f *TestCluster) dialer() (func(context.Context, string) (net.Conn, error), error) {
	var dial trust.Dialer
	if f.machines != nil {
		dial = f.machines.dial
	}
	if f.secret == "" {
		return dial, nil
	}
	if dial == nil {
		dial = trust.DialTCP
	}
	a, err := trust.NewAuthority(f.secret, time.Now)
	if err != nil {
		return nil, err
	}
	me, err := a.Identity(trust.Party{Role: trust.Client, Name: "drill"})
	if err != nil {
		return nil, err
	}
	return me.Over(dial, trust.Coordinator), nil
}

// start starts a process of the cluster, on its host and with the cluster's secret, which no argument shows.
func (f *TestCluster) start(name string, args []string, environ ...string) (*localcluster.Process, error) {
	c, err := f.process(name, args, environ)
	if err != nil {
		return nil, err
	}
	return localcluster.StartProcess(c)
}

func (f *TestCluster) process(name string, args, environ []string) (localcluster.ProcessConfig, error) {
	tls := client.TLSOff
	c := localcluster.ProcessConfig{Name: name, Program: f.Program, Log: filepath.Join(f.Dir, strings.ReplaceAll(name, " ", "-")+".log")}
	c.Env = append(localcluster.ChildEnv(os.Environ()), environ...)
	if f.secret != "" {
		tls = client.TLSOn
		c.Env = append(c.Env, cli.VariableOf("token")+"="+f.secret)
	}
	c.Args = append(args, "--tls", tls)
	if f.machines != nil {
		h, err := f.machines.at(name)
		if err != nil {
			return c, err
		}
		c.Enter = h.enter
	}
	return c, nil
}

// startNode starts a coordinator, for the first time or again.
func (f *TestCluster) startNode(n *Node) error {
	folder := filepath.Join(f.Dir, n.ID)
	args := []string{"coordinator", "--id", n.ID, "--listen", n.Address, "--data-dir", filepath.Join(folder, "data"), "--runs", filepath.Join(folder, "runs"),
		"--nats", f.NATS, "--http", server.HTTPNone, "--min-workers", strconv.Itoa(max(f.minWorkers, 1)), "--fail-after", f.FailAfter.String()}
	if !f.standby { // other drills need every worker in the ring, also on a slow link or a busy machine
		args = append(args, "--standby-after", "0")
	}
	if len(f.Nodes) > 1 {
		var peers []string
		for _, p := range f.Nodes {
			peers = append(peers, p.ID+"="+p.Address)
		}
		args = append(args, "--peers", strings.Join(peers, ","))
	}
	p, err := f.start(n.ID, args, n.environ...)
	if err != nil {
		return err
	}
	n.Process = p
	return nil
}

// addresses lists the coordinators for a flag.
func (f *TestCluster) addresses() string {
	var all []string
	for _, n := range f.Nodes {
		all = append(all, n.Address)
	}
	return strings.Join(all, ",")
}

// workerName is the name of a worker, its process and its host.
func workerName(number int) string { return "worker " + strconv.Itoa(number) }

// StartWorker starts the worker with a number from 1 on, again if it has ended, with further arguments.
func (f *TestCluster) StartWorker(number int, more ...string) (*localcluster.Process, error) {
	return f.startWorkerIn(number, nil, more...)
}

// startWorkerIn is StartWorker with more in its environment.
func (f *TestCluster) startWorkerIn(number int, environ []string, more ...string) (*localcluster.Process, error) {
	name := workerName(number)
	if p := f.Workers[name]; p != nil {
		select {
		case <-p.Done:
		default:
			return nil, fmt.Errorf("%s is running", name)
		}
	}
	listen := "127.0.0.1:0"
	if f.machines != nil {
		var err error
		if listen, err = f.place(name, workerPort); err != nil {
			return nil, err
		}
	}
	args := append([]string{"worker", "--restart=false", "--cpu", "--slot", strconv.Itoa(number), "--threads", "1", "--coordinator", f.addresses(), "--data", f.Data, "--name", name,
		"--listen", listen, "--scratch", filepath.Join(f.Dir, "scratch-"+strconv.Itoa(number))}, more...)
	p, err := f.start(name, args, environ...)
	if err != nil {
		return nil, err
	}
	f.Workers[name] = p
	return p, nil
}

// running lists the workers whose processes live.
func (f *TestCluster) running() []*localcluster.Process {
	var all []*localcluster.Process
	for i := 1; i <= 64; i++ {
		p := f.Workers[workerName(i)]
		if p == nil {
			continue
		}
		select {
		case <-p.Done:
		default:
			all = append(all, p)
		}
	}
	return all
}

// leader returns the coordinator that leads.
func (f *TestCluster) leader(ctx context.Context) (*Node, error) {
	var s *mppb.ClusterStatus
	err := client.AskLeader(ctx, f.Client, func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		s, err = c.Status(ctx, &mppb.StatusRequest{})
		return err
	})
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

// Submit hands in a job and begins to watch it; it may be called again once that job is at its end.
func (f *TestCluster) Submit(ctx context.Context, s job.Spec) error {
	if f.cancel != nil {
		f.cancel()
		f.wait.Wait()
	}
	text, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("encode the job as JSON: %w", err)
	}
	request := &mppb.SubmitRequest{Spec: text, Key: rand.Text()}
	err = client.AskLeader(ctx, f.Client, func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		f.job, err = c.Submit(ctx, request)
		return err
	})
	if err != nil {
		return fmt.Errorf("submit: %w", err)
	}
	id := f.job.Id
	f.Events, f.Steps, f.detail = nil, nil, nil
	watch, cancel := context.WithCancel(context.WithoutCancel(ctx))
	f.cancel = cancel
	f.wait.Go(func() { f.watchJob(watch, id) })
	f.wait.Go(func() { f.watchEvents(watch) })
	return nil
}

// Close kills everything and waits for its end.
func (f *TestCluster) Close() {
	if f.cancel != nil {
		f.cancel()
	}
	if f.Client != nil {
		_ = f.Client.Close()
	}
	f.wait.Wait()
	var all []*localcluster.Process
	all = append(all, f.running()...)
	for _, n := range f.Nodes {
		if n.Process != nil {
			all = append(all, n.Process)
		}
	}
	for _, p := range all {
		p.Signal(syscall.SIGKILL)
		<-p.Done
	}
	if f.machines != nil {
		f.machines.close()
	}
	for _, p := range f.ports {
		_ = p.Close()
	}
	f.unmount()
}

// errLines names the logs where the reason of a failed drill stands.
func (f *TestCluster) errLines(err error) error {
	if err == nil || errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("%w (logs in %s)", err, f.Dir)
}
