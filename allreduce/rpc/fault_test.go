package rpc

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/allreduce"
	"mp/test/testutil"
)

// childEnv names the environment variable that makes the test binary run as a ring member.
const childEnv = "MPTEST_RING_MEMBER"

// childConfig is the JSON value of childEnv.
type childConfig struct {
	Rank      int
	Members   []Member
	FailAfter time.Duration
}

func TestMain(m *testing.M) {
	text := os.Getenv(childEnv)
	if text == "" {
		os.Exit(m.Run())
	}
	var cfg childConfig
	if err := json.Unmarshal([]byte(text), &cfg); err != nil {
		panic(err)
	}
	fmt.Println("child ended:", runChild(cfg))
}

// runChild forms the ring and sums until the group breaks.
func runChild(cfg childConfig) error {
	l, err := net.FileListener(os.NewFile(3, "listener")) // inherited, so the port is open before any member dials
	if err != nil {
		return err
	}
	s, server := grpc.NewServer(ServerOptions()...), NewServer()
	server.Register(s)
	go s.Serve(l)
	g, err := server.Form(context.Background(), Config{Job: "job", View: 1, Rank: cfg.Rank, Members: cfg.Members, FailAfter: cfg.FailAfter})
	if err != nil {
		return err
	}
	fmt.Println("child formed")
	for {
		if err := g.Sum(context.Background(), make([]int32, 100_000)); err != nil {
			g.Close()
			return err
		}
	}
}

// childProcess is a ring member in a child process.
type childProcess struct {
	*exec.Cmd
	lines *bufio.Scanner
}

// waitForLine returns the rest of the child's next output line that has the prefix.
func (m *childProcess) waitForLine(t *testing.T, prefix string) string {
	t.Helper()
	for m.lines.Scan() {
		if rest, ok := strings.CutPrefix(m.lines.Text(), prefix); ok {
			return rest
		}
	}
	t.Fatalf("the child exited without printing %q", prefix)
	return ""
}

// formWithChildren forms a ring with this process as rank 0 and child processes as the other ranks.
// Each letter of machines is one member's machine.
func formWithChildren(t *testing.T, machines string, failAfter time.Duration) (allreduce.Group, []*childProcess) {
	t.Helper()
	n := len(machines)
	s := newNode(t, machines[:1])
	cfg := childConfig{Members: []Member{s.Member}, FailAfter: failAfter}
	listeners := make([]*os.File, n)
	for r := 1; r < n; r++ {
		var address string
		listeners[r], address = listenerFile(t)
		cfg.Members = append(cfg.Members, Member{address, machines[r : r+1]})
	}
	members := make([]*childProcess, n)
	for r := 1; r < n; r++ {
		cfg.Rank = r
		text, err := json.Marshal(cfg)
		if err != nil {
			t.Fatal(err)
		}
		c := exec.Command(os.Args[0])
		c.ExtraFiles = listeners[r : r+1]
		c.Env = append(os.Environ(), childEnv+"="+string(text))
		c.Stderr = os.Stderr
		out, err := c.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			c.Process.Kill()
			c.Wait()
		})
		members[r] = &childProcess{c, bufio.NewScanner(out)}
	}
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	g, err := s.Form(ctx, Config{Job: "job", View: 1, Members: cfg.Members, FailAfter: failAfter})
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range members[1:] {
		m.waitForLine(t, "child formed")
	}
	return g, members
}

// listenerFile returns a listening socket for a child to inherit, and its address.
func listenerFile(t *testing.T) (*os.File, string) {
	t.Helper()
	l := testutil.Listen(t)
	f, err := l.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		f.Close()
		l.Close()
	})
	return f, l.Addr().String()
}

// sumUntilBroken sums in a loop while it calls injectFault. It returns the detection time and the
// error.
func sumUntilBroken(t *testing.T, g allreduce.Group, injectFault func()) (time.Duration, error) {
	t.Helper()
	errs := make(chan error)
	go func() {
		for {
			if err := g.Sum(context.Background(), make([]int32, 100_000)); err != nil {
				errs <- err
				return
			}
		}
	}()
	injectFault()
	start := time.Now()
	err := <-errs
	if later := g.Max(context.Background(), nil); !errors.Is(later, allreduce.ErrBroken) {
		t.Errorf("a later call got %v, want ErrBroken", later)
	}
	return time.Since(start), err
}

// checkPeerError checks that err is ErrBroken and blames the given rank.
func checkPeerError(t *testing.T, err error, rank int, kind string) {
	t.Helper()
	var e *allreduce.PeerError
	blamed := errors.As(err, &e) && e.Rank == rank && e.Kind == kind
	if !errors.Is(err, allreduce.ErrBroken) || !blamed {
		t.Errorf("got %v, want ErrBroken and rank %d at fault: %s", err, rank, kind)
	}
}

func TestKilledProcessIsDetected(t *testing.T) {
	t.Parallel()
	for _, machines := range []string{"aaaa", "aabb", "aaab", "abbb"} {
		for _, victim := range []int{1, 2, 3} {
			g, members := formWithChildren(t, machines, testTimeout)
			took, err := sumUntilBroken(t, g, func() { members[victim].Process.Kill() })
			checkPeerError(t, err, victim, allreduce.KindConnection)
			t.Logf("machines %s: rank 0 detected the exit of rank %d after %v: %v", machines, victim, took, err)
			for r, m := range members {
				if r == 0 || r == victim {
					continue
				}
				if report := m.waitForLine(t, "child ended:"); !strings.Contains(report, fmt.Sprintf("rank %d: connection", victim)) {
					t.Errorf("machines %s: rank %d reported %q, want rank %d at fault", machines, r, report, victim)
				}
			}
		}
	}
}

func TestSuspendedProcessTimesOut(t *testing.T) {
	t.Parallel()
	const failAfter = 2 * time.Second
	for _, machines := range []string{"aaa", "aab", "abb"} {
		g, members := formWithChildren(t, machines, failAfter)
		took, err := sumUntilBroken(t, g, func() { members[2].Process.Signal(syscall.SIGSTOP) })
		checkPeerError(t, err, 2, allreduce.KindTimeout)
		t.Logf("machines %s: detected after %v: %v", machines, took, err)
		if took < failAfter/2 {
			t.Errorf("machines %s: detected after %v, before FailAfter (%v)", machines, took, failAfter)
		}
		if report := members[1].waitForLine(t, "child ended:"); !strings.Contains(report, "rank 2: silence") {
			t.Errorf("machines %s: rank 1 reported %q, want rank 2 at fault", machines, report)
		}
	}
}

func TestSlowMemberDoesNotTimeOut(t *testing.T) {
	t.Parallel()
	g := formGroup(t, newNodes(t, 3, "m"), Config{FailAfter: 2 * time.Second})
	errs := make(chan error)
	for _, m := range g {
		go func() {
			if m.Rank() == 1 {
				<-time.After(3 * time.Second) // a long backward pass
			}
			errs <- m.Sum(context.Background(), make([]int32, 10))
		}()
	}
	for range g {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
}

func TestFormWithMismatchedViews(t *testing.T) {
	s := newNodes(t, 2, "m")
	members := []Member{s[0].Member, s[1].Member}
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	config := func(view uint64, rank int) Config {
		return Config{Job: "job", View: view, Rank: rank, Members: members, FailAfter: time.Minute}
	}
	formed := func(view uint64, rank int) chan error {
		done := make(chan error, 1)
		go func() {
			_, err := s[rank].Form(ctx, config(view, rank))
			done <- err
		}()
		return done
	}
	first := [2]chan error{formed(5, 0), formed(5, 1)}
	for r, done := range first {
		if err := <-done; err != nil {
			t.Fatalf("rank %d: %v", r, err)
		}
	}

	// This must precede view 6, which breaks view 5: a broken group accepts any view.
	if err := (<-formed(4, 1)); !errors.Is(err, ErrConfig) {
		t.Errorf("forming an older view: got %v, want ErrConfig", err)
	}
	previous := s[1].group
	early := formed(6, 0) // waits until rank 1 follows
	select {
	case err := <-early:
		t.Fatalf("view 6 was formed without rank 1: %v", err)
	case <-previous.done:
	}
	if err := <-formed(6, 1); err != nil {
		t.Errorf("rank 1 in view 6: %v", err)
	}
	if err := <-early; err != nil {
		t.Errorf("rank 0 in view 6: %v", err)
	}

	outsider := newNode(t, "m")
	for name, change := range map[string]func(*Config){
		"an older view":      func(c *Config) { c.View = 5 },
		"another job":        func(c *Config) { c.Job = "other" },
		"another size":       func(c *Config) { c.Members = append(c.Members[:1:1], s[0].Member, Member{Address: "127.0.0.1:1"}) },
		"another chunk size": func(c *Config) { c.chunkBytes = 4096 },
		"another rank":       func(c *Config) { c.Members = []Member{s[1].Member, outsider.Member}; c.Rank = 1 },
	} {
		c := config(6, 0)
		change(&c)
		_, err := outsider.Form(ctx, c)
		var e *allreduce.PeerError
		if status.Code(errors.Unwrap(asPeerError(err, &e))) != codes.FailedPrecondition {
			t.Errorf("%s got %v, want FailedPrecondition", name, err)
		}
		outsider.Close()
		outsider.group = nil
	}
}

func TestDuplicateRankIsRejected(t *testing.T) {
	s := newNodes(t, 2, "m")
	formGroupWith(t, s, func(*testNode, *Config) {})
	duplicate := newGroup(s[0].group.Config)
	defer duplicate.Close()
	client, err := duplicate.dial(duplicate.right)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := duplicate.openStream(client, hello{Stream: streamControl}); status.Code(err) != codes.AlreadyExists {
		t.Errorf("got %v, want AlreadyExists", err)
	}
	if s[1].group.isBroken() {
		t.Errorf("the duplicate broke the group: %v", s[1].group.waitErr())
	}
}

// asPeerError returns the PeerError in err's chain, or err if there is none.
func asPeerError(err error, e **allreduce.PeerError) error {
	if errors.As(err, e) {
		return *e
	}
	return err
}

// Workers may outlive the coordinators' state, after which view numbers restart at 1.
func TestViewNumbersMayRestart(t *testing.T) {
	s := newNodes(t, 2, "m")
	for _, view := range []uint64{5, 1} {
		for _, g := range formGroupWith(t, s, func(_ *testNode, c *Config) { c.View = view }) {
			if got := g.(*group).View; got != view {
				t.Errorf("formed view %d, want %d", got, view)
			}
			g.Close()
		}
	}
}

func TestFormRespectsContext(t *testing.T) {
	s := newNode(t, "m")
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	_, err := s.Form(ctx, Config{Members: []Member{s.Member, {Address: testutil.FreeAddress(t)}}, FailAfter: time.Second})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want the context's error", err)
	}
}

// A member that cannot reach its neighbour must fail by itself, instead of blocking the ring until
// the coordinator times out.
func TestUnreachablePeerIsReported(t *testing.T) {
	s := newNode(t, "m")
	attempts := 0
	dial := func(ctx context.Context, _ string) (net.Conn, error) { // simulates dropped packets
		attempts++
		<-ctx.Done()
		return nil, ctx.Err()
	}
	start := time.Now()
	const failAfter = 100 * time.Millisecond
	members := []Member{s.Member, {Address: "10.0.0.1:1"}, {Address: "10.0.0.2:1"}}
	_, err := s.Form(context.Background(), Config{Members: members, FailAfter: failAfter, Dial: dial})
	checkPeerError(t, err, 1, allreduce.KindConnection)
	if took := time.Since(start); took < 2*failAfter || attempts == 0 {
		t.Errorf("gave up after %s and %d attempts, want at least %s", took, attempts, 2*failAfter)
	}
}

func TestInvalidConfigIsRejected(t *testing.T) {
	two := []Member{{Address: "a:1"}, {Address: "b:1"}}
	for name, c := range map[string]Config{
		"no members":        {FailAfter: 1},
		"rank out of range": {FailAfter: 1, Rank: 2, Members: two},
		"no timeout":        {Members: two},
		"no address":        {FailAfter: 1, Members: make([]Member, 2)},
	} {
		if _, err := NewServer().Form(context.Background(), c); !errors.Is(err, ErrConfig) {
			t.Errorf("%s: got %v, want ErrConfig", name, err)
		}
	}
}
