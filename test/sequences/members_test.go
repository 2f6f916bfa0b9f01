package sequences

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"

	"mp/internal/exitcode"
	"mp/internal/process"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

// maxNodes is the number of coordinators that a sequence can use, including those that it removes.
const maxNodes = 5

// node is a coordinator.
type node struct {
	*process.Process // nil before its first start, and during an outage
	disk
	id            string
	address, nats string // reserved, so that they stay the same after a restart
	data          string // --data-dir
	runs          folder
}

// reserveNodes prepares all coordinators, and makes the first ones members.
func (c *cluster) reserveNodes(t *testing.T, members, total int) {
	for i := range total {
		id, suffix := string(rune('a'+i)), ""
		if i > 0 {
			suffix = "-" + id
		}
		c.spare = append(c.spare, &node{
			id: id, address: testutil.FreeAddress(t), nats: testutil.FreeAddress(t), data: c.path("coordinator" + suffix), runs: folder(c.path("runs" + suffix)),
		})
		c.address = strings.TrimPrefix(c.address+","+c.spare[i].address, ",")
	}
	c.nodes, c.spare = slices.Clone(c.spare[:members]), c.spare[members:]
	var err error
	if c.leader, err = client.NewClient(client.ClientConfig{Addresses: strings.Split(c.address, ",")}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.leader.Close() })
}

// startCoordinators starts the given members and waits until they listen.
func (c *cluster) startCoordinators(nodes ...*node) error {
	var peers []string
	for _, n := range c.nodes {
		peers = append(peers, n.id+"="+n.address)
	}
	if len(peers)%2 == 0 { // mp refuses an even number, so the list stays as it was before the removal
		peers = c.peers
	}
	c.peers = peers
	for _, n := range nodes {
		args := []string{
			"coordinator", "--id=" + n.id, "--listen=" + n.address, "--nats-listen=" + n.nats, "--http=none",
			"--data-dir=" + n.data, "--runs=" + string(n.runs), "--expect-workers=1", "--fail-after=" + failAfter.String(),
		}
		if len(peers) > 1 {
			args = append(args, "--peers="+strings.Join(peers, ","))
		}
		if c.bucket != nil {
			args = append(args, "--checkpoints="+bucketURL)
		}
		if c.tracker != nil {
			args = append(args, "--mlflow="+c.tracker.URL)
		}
		p, err := c.startProcess(process.Config{Name: "coordinator-" + n.id, Args: args, ExtraEnv: c.bucket.environ()}, c.diskOf(onLeader, &n.disk))
		if err != nil {
			return err
		}
		n.Process = p
	}
	isStarting := func(n *node) bool {
		return !strings.Contains(strings.Join(process.LastLines(n.Log, 100), "\n"), "listening on")
	}
	return c.poll("the coordinators to listen", func() (bool, error) { return !slices.ContainsFunc(nodes, isStarting), nil })
}

func (c *cluster) listMembers() (all []*mppb.Coordinator, err error) {
	err = c.callLeader(func(ctx context.Context, conn grpc.ClientConnInterface) error {
		list, err := mppb.NewCoordinatorsClient(conn).List(ctx, &mppb.ListRequest{})
		all = list.GetCoordinators()
		return err
	})
	return all, err
}

// leaderFirst returns the members, starting with the leader.
func (c *cluster) leaderFirst() ([]*node, error) {
	if len(c.nodes) == 1 {
		return c.nodes, nil
	}
	members, err := c.listMembers()
	for i, n := range c.nodes {
		if slices.ContainsFunc(members, func(m *mppb.Coordinator) bool { return m.Leads && m.Id == n.id }) {
			return slices.Concat(c.nodes[i:], c.nodes[:i]), nil
		}
	}
	return nil, fmt.Errorf("no member of %v leads: %w", members, err)
}

// pickNode returns the leader or, for onFollower, a follower if there is one.
func (c *cluster) pickNode(where target) (*node, error) {
	nodes, err := c.leaderFirst()
	if err != nil {
		return nil, err
	}
	if where == onFollower {
		return nodes[len(nodes)-1], nil
	}
	return nodes[0], nil
}

func (c *cluster) awaitVoters() error {
	return c.poll("all members to vote", func() (bool, error) {
		time.Sleep(2 * listInterval)
		members, err := c.listMembers()
		return !slices.ContainsFunc(members, func(m *mppb.Coordinator) bool { return !m.Votes }), err
	})
}

// addMembers grows the cluster to three coordinators. The new ones have the operation's fault.
func (x *execution) addMembers(op operation) error {
	count := 3 - len(x.nodes)
	if count == 0 || count > len(x.spare) {
		return nil
	}
	x.repairDisks()
	added := x.spare[:count]
	x.nodes, x.spare = append(x.nodes, added...), x.spare[count:]
	for _, n := range added {
		x.setFault("coordinator-"+n.id, &n.disk, op.fault)
		if err := x.run(x.clientArgs("coordinator", "members", "add", n.id+"="+n.address)...).expectSuccess(); err != nil {
			return err
		}
	}
	if err := x.startCoordinators(added...); err != nil {
		return err
	}
	return x.awaitVoters()
}

// removeMember removes a coordinator, and destroys it and its files as soon as the command has succeeded.
func (x *execution) removeMember(op operation) error {
	n, err := x.pickNode(op.target)
	if err != nil || len(x.nodes) == 1 {
		return err
	}
	x.repairSoon() // the removal may have to wait for any of the others
	result := x.runWithRemedy(x.clientArgs("coordinator", "members", "remove", n.id)...)
	if replyWasLost := strings.Contains(result.stderr, "unknown coordinator"); result.code != 0 && !replyWasLost {
		return result.expectSuccess()
	}
	x.nodes = slices.DeleteFunc(x.nodes, func(other *node) bool { return other == n })
	return errors.Join(x.stopProcess(n.Process, true), x.deleteDir(filepath.Base(string(n.runs))))
}

// shutDown stops all coordinators at once, as a batch scheduler does, and starts them again. If all exit with 0,
// the jobs that were done must be in the bucket.
func (x *execution) shutDown() error {
	listed, err := x.listJobs()
	if err != nil {
		return err
	}
	x.repairSoon()
	x.logf("kill $coordinators; wait")
	for _, n := range x.nodes {
		n.Signal(syscall.SIGTERM)
	}
	isClean := true
	for _, n := range x.nodes {
		if err := awaitExit(n.Process); err != nil {
			return err
		}
		isClean = isClean && n.Code == exitcode.Done
	}
	for _, j := range x.jobs {
		if info := listed[j.id]; isClean && isTrained(info) {
			if err := x.checkCopy(j, info); err != nil {
				return fmt.Errorf("the coordinators exited with 0: %w", err)
			}
		}
	}
	x.repairDisks()
	return x.startCoordinators(x.nodes...)
}

// damageState damages a file in the --data-dir of a stopped coordinator. It must then start, or name the remedy.
func (x *execution) damageState(op operation) error {
	n, err := x.pickNode(op.target)
	if err != nil || len(x.nodes) < 3 {
		return err
	}
	x.repairDisks()
	if err := errors.Join(x.awaitVoters(), x.stopProcess(n.Process, op.kill), x.damageMatch(n.data, op)); err != nil {
		return err
	}
	start := func() error { return cmp.Or(x.startCoordinators(n), x.awaitVoters(), x.checkProcesses()) }
	err = start()
	switch remedy := process.LastLine(n.Log, n.Name); {
	case err != nil && strings.Contains(remedy, "move the directory away"):
		return errors.Join(x.deleteDir(filepath.Base(n.data)), start())
	case err != nil && strings.Contains(remedy, "remove that file"):
		return errors.Join(x.deleteDir(filepath.Base(n.data)+"/raft/format.json"), start())
	}
	return err
}
