package coordinator

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/protocol/mppb"
	"mp/test/testutil"
)

// loseDisk crashes a node and deletes its data directory.
func (c *testCluster) loseDisk(n *testNode) {
	c.t.Helper()
	c.stopNode(n, ErrCrash)
	if err := os.RemoveAll(n.cfg.DataDir); err != nil {
		c.t.Fatal(err)
	}
}

// voters returns the sorted IDs of the voters in a node's raft configuration.
func voters(n *testNode) (all []string) {
	for _, s := range n.servers() {
		if s.Suffrage == raft.Voter {
			all = append(all, string(s.ID))
		}
	}
	slices.Sort(all)
	return all
}

func (c *testCluster) waitForVoters(names string) {
	c.t.Helper()
	testutil.WaitUntil(c.t, names+" vote", func() bool {
		for _, n := range c.nodes {
			if n.stop != nil && (strings.Join(voters(n), "") != names || n.Ready() != nil) {
				return false
			}
		}
		return true
	})
}

func (c *testCluster) callMemberService(f func(context.Context, mppb.CoordinatorsClient) (*mppb.CoordinatorList, error)) (list *mppb.CoordinatorList, err error) {
	err = c.client().Do(c.context(), func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
		list, err = f(ctx, mppb.NewCoordinatorsClient(conn))
		return err
	})
	return list, err
}

func TestRemovalWaitsForStalledNode(t *testing.T) {
	simulated(t, func(t *testing.T, nw network) {
		c := nw.newCluster(t, 3, nil)
		leader := c.leader()
		c.waitForVoters("abc")
		followers := slices.DeleteFunc(slices.Clone(c.nodes), func(n *testNode) bool { return n == leader })
		stalled, leaving := followers[0], followers[1]

		c.stopNode(stalled, nil)
		stalled.cfg.Listener = nw.reopen(stalled.cfg.Listen) // it listens, but does not answer yet
		removed := make(chan error, 1)
		go func() {
			_, err := c.callMemberService(func(ctx context.Context, m mppb.CoordinatorsClient) (*mppb.CoordinatorList, error) {
				return m.Remove(ctx, &mppb.Coordinator{Id: leaving.cfg.ID})
			})
			removed <- err
		}()
		time.Sleep(4 * time.Second)
		c.startNode(stalled)

		if err := <-removed; err != nil {
			t.Error(err)
		}
	})
}

func TestRemovalCountsNodeThatJustRestarted(t *testing.T) {
	simulated(t, func(t *testing.T, nw network) {
		c := nw.newCluster(t, 3, nil)
		leader := c.leader()
		c.waitForVoters("abc")
		followers := slices.DeleteFunc(slices.Clone(c.nodes), func(n *testNode) bool { return n == leader })
		restarted, leaving := followers[0], followers[1]

		c.stopNode(restarted, nil)
		if leader.reachablePeers(t.Context())[restarted.cfg.ID] { // the failed call starts the backoff
			t.Fatal("a stopped node is reachable")
		}
		time.Sleep(10 * time.Second)
		restarted.cfg.Listener = nw.reopen(restarted.cfg.Listen)
		c.startNode(restarted)
		synctest.Wait()

		_, err := c.callMemberService(func(ctx context.Context, m mppb.CoordinatorsClient) (*mppb.CoordinatorList, error) {
			return m.Remove(ctx, &mppb.Coordinator{Id: leaving.cfg.ID})
		})
		// Raft has a backoff of its own, so the removal may cause an election, and the client then repeats it.
		if wasRepeated := status.Code(err) == codes.NotFound; err != nil && !wasRepeated {
			t.Error(err)
		}
		if got := voters(leader); slices.Contains(got, leaving.cfg.ID) {
			t.Errorf("got the voters %v, want them without %s", got, leaving.cfg.ID)
		}
	})
}

// An entry committed by two of three nodes survives when one of them loses its disk and restarts
// together with the third, which lacks the entry.
func TestDiskLossLosesNoCommittedJob(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, longHeartbeatTimeout)
	c.leader()
	c.waitForVoters("abc")
	first, second, third := c.nodes[0], c.nodes[1], c.nodes[2]
	c.stopNode(third, ErrCrash)
	job := c.submit(testSpec)
	testutil.WaitUntil(t, "both nodes have the job", func() bool {
		_, one := first.Job(job.Id)
		_, two := second.Job(job.Id)
		return one == nil && two == nil
	})
	c.stopNode(first, ErrCrash)
	c.loseDisk(second)

	c.startNode(third)
	c.startNode(second)
	testutil.WaitUntil(t, "the wiped node detects the existing cluster", func() bool {
		if second.IsLeader() || third.IsLeader() {
			t.Fatal("the wiped node helped elect a leader that lacks the job")
		}
		err := second.Ready()
		return err != nil && strings.Contains(err.Error(), "empty data directory")
	})
	c.startNode(first)
	c.leader()
	c.waitForVoters("abc")
	for _, n := range c.nodes {
		if _, err := n.Job(job.Id); err != nil {
			t.Errorf("coordinator %s: %v", n.cfg.ID, err)
		}
	}
	testutil.WaitUntil(t, "the event is logged", func() bool {
		s := c.eventLog(first)
		return strings.Contains(s, "coordinator b lost its data directory") && strings.Contains(s, "coordinator b replicated the log and is now a voter")
	})
	// The wiped node votes again, so the cluster has a quorum without the first node.
	c.stopNode(first, ErrCrash)
	c.leader()
}

// After a majority is lost permanently, the remaining coordinator recovers as a single node, and
// others can join it.
func TestRecoverAfterQuorumLoss(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, longHeartbeatTimeout)
	c.leader()
	c.waitForVoters("abc")
	job := c.submit(testSpec)
	left := c.nodes[0]
	testutil.WaitUntil(t, "it has the job", func() bool { _, err := left.Job(job.Id); return err == nil })
	for _, n := range c.nodes[1:] {
		c.loseDisk(n)
		c.startNode(n)
	}
	for _, n := range c.nodes[1:] {
		testutil.WaitUntil(t, "the wiped node waits", func() bool {
			err := n.Ready()
			return err != nil && strings.Contains(err.Error(), "empty data directory")
		})
	}
	c.stopNode(left, ErrCrash)
	if _, err := Recover(left.cfg.DataDir, "x"); !errors.Is(err, ErrConfig) ||
		!strings.Contains(err.Error(), "a cluster of a, b, c, which does not include x") {
		t.Errorf("another ID: %v", err)
	}
	if _, err := Recover(left.cfg.DataDir, "a"); err != nil {
		t.Fatal(err)
	}
	c.startNode(left)
	if n := c.leader(); n != left {
		t.Fatalf("got leader %s, want the recovered node", n.cfg.ID)
	}
	if _, err := left.Job(job.Id); err != nil {
		t.Error(err)
	}
	for _, n := range c.nodes[1:] {
		if _, err := c.callMemberService(func(ctx context.Context, m mppb.CoordinatorsClient) (*mppb.CoordinatorList, error) {
			return m.Add(ctx, &mppb.Coordinator{Id: n.cfg.ID, Address: n.cfg.Listen})
		}); err != nil {
			t.Fatal(err)
		}
	}
	c.waitForVoters("abc")
}

// A cluster bootstraps once all its coordinators are running. Until then they report which are
// missing.
func TestBootstrapRequiresAllPeers(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, longHeartbeatTimeout)
	c.leader()
	for _, n := range c.nodes {
		c.loseDisk(n)
	}
	c.startNode(c.nodes[0])
	c.startNode(c.nodes[1])
	for _, n := range c.nodes[:2] {
		testutil.WaitUntil(t, "the node reports the missing peer", func() bool {
			err := n.Ready()
			return err != nil && strings.Contains(err.Error(), "missing: c at "+c.nodes[2].cfg.Listen)
		})
	}
	c.startNode(c.nodes[2])
	c.leader()
	c.waitForVoters("abc")
}

// A cluster grows from one coordinator to three and replaces one of them while a job runs.
func TestAddAndRemoveCoordinators(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, longHeartbeatTimeout)
	first := c.leader()
	job := c.submit(testSpec)
	listeners := map[string]net.Listener{}
	for _, id := range []string{"b", "c", "d"} {
		l := testutil.Listen(t)
		listeners[id] = l
	}
	add := func(id string, list ...string) *testNode {
		cfg, dir := first.cfg, t.TempDir()
		cfg.ID, cfg.Listen, cfg.Listener, cfg.Peers = id, listeners[id].Addr().String(), listeners[id], nil
		cfg.DataDir, cfg.RunsDir = filepath.Join(dir, "raft"), filepath.Join(dir, "runs")
		for _, id := range list {
			address := first.cfg.Listen
			if id != "a" {
				address = listeners[id].Addr().String()
			}
			cfg.Peers = append(cfg.Peers, Peer{ID: id, Address: address})
		}
		n := &testNode{cfg: cfg, faults: newFaultyStore()}
		n.cfg.hooks.logs = n.faults.wrap
		c.nodes = append(c.nodes, n)
		c.startNode(n)
		testutil.WaitUntil(t, "the node reports that it must be added", func() bool {
			err := n.Ready()
			return err != nil && strings.Contains(err.Error(), "mp coordinator members add "+id+"=HOST:PORT")
		})
		if _, err := c.callMemberService(func(ctx context.Context, m mppb.CoordinatorsClient) (*mppb.CoordinatorList, error) {
			return m.Add(ctx, &mppb.Coordinator{Id: id, Address: n.cfg.Listen})
		}); err != nil {
			t.Fatal(err)
		}
		return n
	}
	second := add("b", "a", "b", "c")
	c.waitForVoters("ab")
	add("c", "a", "b", "c")
	c.waitForVoters("abc")
	c.startTwoWorkers() // they get all three addresses

	// Remove the first node, whether or not it is the leader.
	remove := func(id string) (*mppb.CoordinatorList, error) {
		return c.callMemberService(func(ctx context.Context, m mppb.CoordinatorsClient) (*mppb.CoordinatorList, error) {
			return m.Remove(ctx, &mppb.Coordinator{Id: id})
		})
	}
	c.stopNode(second, ErrCrash)
	c.leader()
	if _, err := remove("c"); status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "would lose quorum") {
		t.Errorf("remove one of two running nodes: got %v, want a quorum error", err)
	}
	c.startNode(second)
	c.waitForVoters("abc")
	var list *mppb.CoordinatorList
	var err error
	testutil.WaitUntil(t, "a majority is reachable", func() bool { // a new leader may not have reconnected to the restarted node yet
		list, err = remove("a")
		return status.Code(err) != codes.FailedPrecondition
	})
	if err != nil || len(list.Coordinators) != 2 {
		t.Fatalf("remove a: %v, %v", list, err)
	}
	c.stopNode(first, nil)
	c.leader()
	c.waitForVoters("bc")
	add("d", "b", "c", "d")
	c.waitForVoters("bcd")
	update := c.show(job.Id).Job.Update
	testutil.WaitUntil(t, "the job progresses", func() bool { return c.show(job.Id).Job.Update > update })

	// A node that restarts with outdated --peers uses the configuration in its log.
	c.stopNode(second, ErrCrash)
	c.startNode(second)
	c.waitForVoters("bcd")
}

func TestDataDirOfOtherClusterIsRejected(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	n := c.leader()
	c.stopNode(n, nil)
	cfg := n.cfg
	cfg.ID = "x"
	other, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := other.Run(c.context()); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "belongs to a cluster of a") {
		t.Errorf("got %v, want ErrConfig", err)
	}
}
