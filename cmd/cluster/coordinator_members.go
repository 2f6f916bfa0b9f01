package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/internal/ctxtime"
	"mp/internal/shell"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// In this file, a member is a coordinator in the raft cluster, not a worker in a view.

// newMembersCommand returns `mp coordinator members`.
func newMembersCommand(e *cli.Env) *cobra.Command {
	c := &cobra.Command{
		Use:     "members",
		Short:   "List, add or remove a cluster's coordinators",
		Example: "  mp coordinator members --coordinator 10.0.0.1:7070\n  mp coordinator members add d=10.0.0.4:7070\n  mp coordinator members remove c",
		Args:    cli.RejectUnknownCommand,
	}
	configureMembersCommand(e, c, func(ctx context.Context, stub mppb.CoordinatorsClient, _ []string) (*mppb.CoordinatorList, error) {
		return stub.List(ctx, &mppb.ListRequest{})
	}, trust.Client, trust.Viewer, trust.Coordinator)

	add := &cobra.Command{
		Use:   "add ID=HOST:PORT",
		Short: "Add a coordinator to a running cluster",
		Long: "Add a coordinator to a running cluster. Start it with an empty --data-dir and with --peers that list it and existing members.\n\n" +
			"It replicates the raft log first, and becomes a voter once it has caught up. Afterwards, update --peers of the other coordinators for their next restart.",
		Example: "  mp coordinator members add d=10.0.0.4:7070 --coordinator 10.0.0.1:7070",
		Args:    cli.ExactArgs("ID=HOST:PORT"),
	}
	configureMembersCommand(e, add, func(ctx context.Context, stub mppb.CoordinatorsClient, args []string) (*mppb.CoordinatorList, error) {
		peers, err := parsePeers(args[0])
		if err != nil {
			return nil, err
		}
		return stub.Add(ctx, &mppb.Coordinator{Id: peers[0].ID, Address: peers[0].Address})
	}, trust.Coordinator)

	remove := &cobra.Command{
		Use:   "remove ID",
		Short: "Remove a coordinator from a running cluster",
		Long: "Remove a coordinator, whether or not it is running. The remaining coordinators must have a quorum. " +
			"The command waits for up to --wait until they have stored and checked its run files, and otherwise fails and names them.\n\n" +
			"Stop the removed one afterwards; it cannot rejoin with its old --data-dir.",
		Example: "  mp coordinator members remove c --coordinator 10.0.0.1:7070",
		Args:    cli.ExactArgs("ID"),
	}

	force := remove.Flags().Bool("force", false, "remove it even if it may have the only intact copy of a run file")
	configureMembersCommand(e, remove, newRemovalRPC(e, force), trust.Coordinator)
	c.AddCommand(add, remove, newRecoverCommand(e))
	return c
}

// newRemovalRPC returns a call that may be repeated. A removal can cause an election, in which its reply is lost.
func newRemovalRPC(e *cli.Env, force *bool) membersRPC {
	wasMember := false
	return func(ctx context.Context, stub mppb.CoordinatorsClient, args []string) (*mppb.CoordinatorList, error) {
		list, err := stub.List(ctx, &mppb.ListRequest{})
		if err != nil {
			return nil, err
		}
		isMember := slices.ContainsFunc(list.Coordinators, func(c *mppb.Coordinator) bool { return c.Id == args[0] })
		if wasMember && !isMember {
			return list, nil
		}
		wasMember = isMember
		return removeMember(ctx, e, stub, &mppb.Coordinator{Id: args[0], Force: *force})
	}
}

// removeMember repeats a removal while the member's files are being replicated, until ctx is about to expire.
func removeMember(ctx context.Context, e *cli.Env, stub mppb.CoordinatorsClient, member *mppb.Coordinator) (*mppb.CoordinatorList, error) {
	const pause = 500 * time.Millisecond
	deadline, _ := ctx.Deadline()
	shown := ""
	for {
		list, err := stub.Remove(ctx, member)
		if status.Code(err) != codes.Aborted {
			return list, err
		}
		reason := status.Convert(err).Message()
		if time.Until(deadline) < 4*pause {
			return nil, fmt.Errorf("%s; it was not removed: run the command again with a longer --wait while %s is running, or give these files up with --force",
				reason, member.Id)
		}
		if reason != shown {
			fmt.Fprintln(e.Stderr, "waiting:", reason)
			shown = reason
		}
		ctxtime.Sleep(ctx, pause)
	}
}

// memberInfo is one element of the JSON output of `mp coordinator members`.
type memberInfo struct {
	ID        string `json:"id"`
	Address   string `json:"address"`
	IsLeader  bool   `json:"leads"`
	IsVoter   bool   `json:"votes"`
	Reachable bool   `json:"answers"`
}

// membersRPC is the request that a `mp coordinator members` command sends to the leader.
type membersRPC func(ctx context.Context, conn mppb.CoordinatorsClient, args []string) (*mppb.CoordinatorList, error)

// configureMembersCommand adds the cluster flags to c and makes it call the leader and print the resulting member list.
// The user must have one of roles.
func configureMembersCommand(e *cli.Env, c *cobra.Command, call membersRPC, roles ...trust.Role) {
	var cluster cli.ClusterFlags
	var dir string
	cluster.Add(c)
	addDataDirFlag(c, &dir, secretDirHelp+"; used unless --token is set")
	c.RunE = func(c *cobra.Command, args []string) error {
		if err := loadClusterSecret(&cluster, dir); err != nil {
			return err
		}
		leader, err := cluster.ClientAs(c.Context(), roles...)
		if err != nil {
			return err
		}
		defer leader.Close()

		ctx, cancel := context.WithTimeout(c.Context(), cluster.Wait)
		defer cancel()
		var reply *mppb.CoordinatorList
		err = leader.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
			reply, err = call(ctx, mppb.NewCoordinatorsClient(conn), args)
			return err
		})
		if err != nil {
			return server.ExplainPendingSecret(client.TranslateError(err), dir, cluster.Trust.Token)
		}
		return printMembers(e, reply.Coordinators)
	}
}

// printMembers prints the coordinators with their raft states, and the matching value of --peers.
func printMembers(e *cli.Env, all []*mppb.Coordinator) error {
	infos := make([]memberInfo, 0, len(all))
	rows := make([][]string, 0, len(all))
	var peers []string
	for _, m := range all {
		infos = append(infos, memberInfo{m.Id, m.Address, m.Leads, m.Votes, m.Answers})
		peers = append(peers, m.Id+"="+m.Address)
		state := "catching up"
		// Answers, Leads and Votes mean that the coordinator is reachable, is the leader and is a
		// raft voter.
		switch {
		case !m.Answers:
			state = "unreachable"
		case m.Leads:
			state = "leader"
		case m.Votes:
			state = "follower"
		}
		rows = append(rows, []string{m.Id, m.Address, state})
	}

	if e.JSON {
		return e.PrintJSON(infos)
	}
	if err := cli.WriteTable(e.Stdout, []string{"id", "address", "state"}, rows); err != nil {
		return err
	}
	if len(all) > 1 {
		fmt.Fprintf(e.Human(), "\n--peers %s\n", shell.Quote(strings.Join(peers, ",")))
	}
	if len(all)%2 == 0 {
		fmt.Fprintf(e.Human(), "%d coordinators tolerate no more failures than %d: add or remove one\n", len(all), len(all)-1)
	}
	return nil
}
