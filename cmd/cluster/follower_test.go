package cluster

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// isFromThisProcess reports whether this process has the other end of an accepted connection.
func isFromThisProcess(conn net.Conn) bool {
	hasPort := func(a syscall.Sockaddr, want net.Addr) bool {
		inet, ok := a.(*syscall.SockaddrInet4)
		return ok && inet.Port == want.(*net.TCPAddr).Port
	}
	descriptors, _ := os.ReadDir("/proc/self/fd")
	return slices.ContainsFunc(descriptors, func(entry os.DirEntry) bool {
		fd, _ := strconv.Atoi(entry.Name())
		local, _ := syscall.Getsockname(fd)
		remote, _ := syscall.Getpeername(fd)
		return hasPort(local, conn.RemoteAddr()) && hasPort(remote, conn.LocalAddr())
	})
}

// serveInternalAddress returns an address that leads to target only for child processes, like a name inside a cluster.
func serveInternalAddress(t *testing.T, target string) string {
	listener := testutil.Listen(t)
	t.Cleanup(func() { listener.Close() })
	forward := func(in net.Conn) {
		defer in.Close()
		if isFromThisProcess(in) {
			return
		}
		if out, err := net.Dial("tcp", target); err == nil {
			go func() { io.Copy(out, in); out.Close() }()
			io.Copy(in, out)
		}
	}
	go func() {
		for in, err := listener.Accept(); err == nil; in, err = listener.Accept() {
			go forward(in)
		}
	}()
	return listener.Addr().String()
}

// startHiddenCluster starts three coordinators whose advertised addresses this process cannot reach, and returns another address of a follower.
func startHiddenCluster(t *testing.T, secret string) (follower string) {
	listen := map[string]string{"a": testutil.FreeAddress(t), "b": testutil.FreeAddress(t), "c": testutil.FreeAddress(t)}
	peers := fmt.Sprintf("a=%s,b=%s,c=%s", serveInternalAddress(t, listen["a"]), serveInternalAddress(t, listen["b"]), serveInternalAddress(t, listen["c"]))
	for id, address := range listen {
		cmdtest.StartProcess(t, "coordinator", "--id", id, "--listen", address, "--peers", peers, "--tls", "on", "--token", secret,
			"--data-dir", t.TempDir(), "--runs", t.TempDir(), "--http", "none", "--fail-after", "5s")
	}
	target := client.Target{Coordinator: listen["a"], Trust: client.Credentials{Token: secret, TLS: client.TLSOn}, Wait: time.Minute}
	err := target.Ask(t.Context(), func(ctx context.Context, c mppb.ClusterClient) error {
		s, err := c.Status(ctx, &mppb.StatusRequest{})
		follower = map[string]string{"a": listen["b"], "b": listen["c"], "c": listen["a"]}[s.GetLeader()]
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return follower
}

// The commands of a Kubernetes deployment, with a follower's address as that of kubectl port-forward.
func TestCommandsWorkThroughFollower(t *testing.T) {
	t.Parallel()
	secret, dir := trust.NewSecret(), t.TempDir()
	authority, err := server.OpenAuthority(secret, "")
	if err != nil {
		t.Fatal(err)
	}
	asClient, asViewer := authority.NewToken(trust.Client, time.Hour, "ci").Text(), authority.NewToken(trust.Viewer, time.Hour, "").Text()
	follower := startHiddenCluster(t, secret)
	run := func(t *testing.T, want int, token string, args ...string) string {
		t.Helper()
		code, out, stderr := cmdtest.Run(append(args, "--coordinator", follower, "--token", token, "--wait", "2m")...)
		if code != want {
			t.Fatalf("%v exited with %d, want %d:\n%s%s", args, code, want, out, stderr)
		}
		return out + stderr
	}
	startWorker := func(key string) (hasExited func() bool) {
		p := cmdtest.StartProcess(t, "worker", "--cpu", "--threads", "1", "--restart=false", "--cache", t.TempDir(), "--scratch", t.TempDir(),
			"--coordinator", follower, "--token", secret, "--tls", "on", "--job-key", key, "--expect-workers", "1")
		return func() bool { return cmdtest.HasExited(p) }
	}
	tiny := cmdtest.TinyTrainArgs(t)
	images, model, fetched, backup := tiny[1], tiny[3], filepath.Join(dir, "run"), filepath.Join(dir, "backup")
	submit := []string{"submit", images, "--model", model, "--epochs", "1", "--pictures=false", "--watch", "--release-workers"}
	firstHasExited, secondHasExited := startWorker("first"), startWorker("second")

	t.Run("submit and watch", func(t *testing.T) {
		cmdtest.WantAll(t, run(t, exitcode.Done, asClient, append(submit, "--key", "first")...), "starts with 1 worker", "job-1 is done")
		cmdtest.WantAll(t, run(t, exitcode.Done, asViewer, "watch", "--job-key", "first", "--json"), `"kind":"validation"`)
		testutil.WaitUntil(t, "the job's worker exits", firstHasExited)
	})
	t.Run("fetch and attack", func(t *testing.T) {
		run(t, exitcode.Done, asViewer, "jobs", "fetch", "1", "--out", fetched)
		run(t, exitcode.Done, asClient, "attack", fetched, images, "--attack", "fgsm", "--images", "4")
	})
	t.Run("a rejected job releases its workers", func(t *testing.T) {
		if secondHasExited() {
			t.Fatal("the worker exited before its job was submitted")
		}
		run(t, exitcode.BadInput, asClient, append(submit, "--key", "second", "--init", filepath.Join(dir, "missing.pth"))...)
		testutil.WaitUntil(t, "the job's worker exits", secondHasExited)
		cmdtest.WantAll(t, run(t, exitcode.Failed, asViewer, "watch", "--job-key", "second"), "is cancelled", "client ")
	})
	t.Run("a relay has the caller's role and leads only to coordinators", func(t *testing.T) {
		target := client.Target{Coordinator: follower, Trust: client.Credentials{Token: asViewer}, Wait: time.Minute}
		err := target.Ask(t.Context(), func(ctx context.Context, c mppb.ClusterClient) error {
			if _, err := c.Jobs(ctx, &mppb.JobsRequest{}); err != nil { // only the leader answers
				return err
			}
			_, err := c.Steer(ctx, &mppb.SteerRequest{Id: "job-1", Verb: mppb.SteerRequest_REMOVE})
			return err
		})
		cmdtest.WantAll(t, fmt.Sprint(err), "Steer is not allowed for role viewer")
		err = target.Ask(t.Context(), func(ctx context.Context, c mppb.ClusterClient) error {
			stream, err := c.Relay(metadata.AppendToOutgoingContext(ctx, client.RelayKey, testutil.Listen(t).Addr().String()))
			if err == nil {
				_, err = stream.Recv()
			}
			return err
		})
		cmdtest.WantAll(t, fmt.Sprint(err), "not a coordinator of this cluster")
	})
	t.Run("back up and restore", func(t *testing.T) {
		run(t, exitcode.BadInput, asClient, "coordinator", "backup", backup)
		run(t, exitcode.Done, secret, "coordinator", "backup", backup, "--tls", "on")
		checkAwaitedRestore(t, backup, secret)
	})
}

// checkAwaitedRestore restores a backup from standard input for a coordinator that is already waiting.
func checkAwaitedRestore(t *testing.T, backup, secret string) {
	address := testutil.FreeAddress(t)
	flags := []string{"--data-dir", t.TempDir(), "--runs", t.TempDir(), "--peers", "a=" + address}
	p := cmdtest.StartProcess(t, append([]string{"coordinator", "--await-restore", "--listen", address, "--token", secret, "--http", "none"}, flags...)...)
	testutil.WaitUntil(t, "the coordinator waits", func() bool {
		log, _ := os.ReadFile(p.Log)
		return strings.Contains(string(log), "waiting for a backup")
	})
	file, err := os.Open(backup)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	root := cmdtest.NewRoot(cli.NewEnv(io.Discard, io.Discard, os.LookupEnv))
	root.SetIn(file)
	root.SetArgs(append([]string{"coordinator", "restore", "-"}, flags...))
	if err := root.Execute(); err != nil {
		t.Fatal(err)
	}
	_, out, stderr := cmdtest.Run("jobs", "--coordinator", address, "--token", secret, "--wait", "2m")
	cmdtest.WantAll(t, out+stderr, "job-1", "done")
}
