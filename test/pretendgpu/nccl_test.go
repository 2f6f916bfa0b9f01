package pretendgpu

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"mp/cmd/cli"
	"mp/internal/exitcode"
	"mp/internal/glob"
	"mp/ops"
	"mp/test/testenv"
)

// The weights are independent of the number of GPUs, the transport and any NCCL fault.
func TestNCCLDoesNotChangeWeights(t *testing.T) {
	t.Parallel()
	data := generateDataset(t)
	// An epoch's last batch has one image per shard.
	args := append(withDropoutNet(t), "--gpus", "all", "--epochs", "4", "--batch-size", "12", "--fail-after", "30s")
	want := train(t, data, nil, args...)
	const active, failed = "gradients are summed with NCCL 2.", "gradients are summed over the gRPC ring: NCCL failed on worker "
	for _, c := range []struct {
		gpus        int
		mode, fault string
		prints      []string // every line about the transport
		long        bool
	}{
		{2, "nccl", "", []string{active}, false},
		{4, "auto", "", []string{active}, true},
		{4, "ring", "", nil, true},
		{4, "auto", "kill", []string{active}, false},
		{2, "auto", "error", []string{active, failed + "2 (GPU 1): sum: simulated remote error"}, false},
		{2, "auto", "wrong", []string{failed + "2 (GPU 1): its sum of a test vector differs"}, false},
		{2, "auto", "slow", nil, false},
		{2, "auto", "refuse", []string{failed + "2 (GPU 1): initialise NCCL: simulated error"}, true},
		{2, "nccl", "old", []string{"cannot use NCCL: load NCCL: version 2.10 is older"}, true},
		{2, "auto", "hang", []string{active, "a sum did not complete within 30s"}, true},
	} {
		if c.long && !testenv.IsLong() {
			continue
		}
		t.Run(fmt.Sprintf("%d,%s,%s", c.gpus, c.mode, c.fault), func(t *testing.T) {
			log := filepath.Join(t.TempDir(), "log")
			// The user's interface must not expose NCCL, and a blocking communicator could not be aborted.
			settings := []string{fmt.Sprint("PRETEND_GPUS=", c.gpus), "PRETEND_NCCL=" + c.fault, "PRETEND_LOG=" + log, "MP_ALLREDUCE=" + c.mode,
				"NCCL_SOCKET_IFNAME=eth0", "NCCL_COMM_BLOCKING=1"}
			got, printed := trainWithStderr(t, data, settings, args...)
			if got.SHA256 != want.SHA256 || got.OptimizerSHA256 != want.OptimizerSHA256 {
				t.Errorf("the weights are %s, those of one GPU %s", got.SHA256, want.SHA256)
			}
			printed = regexp.MustCompile(`\(host \S+ cuda:`).ReplaceAllString(strings.Join(strings.Fields(printed), " "), "(GPU ")
			missing := slices.ContainsFunc(c.prints, func(line string) bool { return !strings.Contains(printed, line) })
			transportMatches := strings.Contains(printed, active) == slices.Contains(c.prints, active)
			faultsMatch := (got.Faults > 0) == (c.fault == "kill")
			if missing || !transportMatches || !faultsMatch {
				t.Errorf("%d faults; want the lines %q in:\n%s", got.Faults, c.prints, printed)
			}
			events, err := ReadLog(log)
			if err != nil {
				t.Fatal(err)
			}
			open, killed := 0, 0
			if c.fault == "kill" {
				killed = 1
			}
			for _, e := range events {
				if e.Kind != "nccl" {
					continue
				}
				switch {
				case e.Detail == "abort":
					open--
				case e.Detail == "init =lo" && c.mode != "ring":
					open++
				default:
					t.Errorf("unexpected: nccl %s", e.Detail)
				}
			}
			if open != killed {
				t.Errorf("%d communicators were never aborted, want %d", open, killed)
			}
		})
	}
}

// A non-finite value stops training in the same step, with the same message, on both transports.
func TestNCCLDetectsNonFiniteValues(t *testing.T) {
	t.Parallel()
	data, net := generateDataset(t), withDropoutNet(t)
	var failures []string
	for _, mode := range []string{"nccl", "ring"} {
		log := filepath.Join(t.TempDir(), "log")
		args := slices.Concat([]string{"train", data}, net, []string{
			"--gpus", "all", "--shards", "2", "--allreduce", mode, "--image-size", "32", "--batch-size", "4", "--precision", "fp32",
			"--lr", "2.5", "--weight-decay", "1", "--warmup", "0", "--clip-grad", "0", "--epochs", "10",
			"--pictures=false", "--http", "none", "--fail-after", "30s", "--runs", t.TempDir(),
		})
		code, _, stderr := runChild(t, "mp", []string{"PRETEND_GPUS=2", "PRETEND_LOG=" + log}, args...)
		_, failure, _ := strings.Cut(stderr[max(0, strings.LastIndex(stderr, "epoch ")):], "epoch ")
		failure, _, found := strings.Cut(failure, "finite")
		events, err := ReadLog(log)
		if err != nil {
			t.Fatal(err)
		}
		usedNCCL := slices.ContainsFunc(events, func(e Event) bool { return e.Kind == "collective" })
		if code != exitcode.Failed || !found || usedNCCL != (mode == "nccl") {
			t.Fatalf("with %s mp train exited with %d:\n%s", mode, code, stderr)
		}
		failures = append(failures, failure)
	}
	if failures[0] != failures[1] {
		t.Errorf("NCCL fails at epoch %s, the ring at epoch %s", failures[0], failures[1])
	}
}

// Loads NVIDIA's NCCL instead of the simulated one, and checks the calls that need no GPU.
func TestRealNCCL(t *testing.T) {
	t.Parallel()
	folder, err := filepath.Abs(simulatorDir)
	if err != nil {
		t.Fatal(err)
	}
	libraries, err := glob.In(folder, "driver/*.so.*")
	testenv.Require(t, err == nil, "the simulated GPU: run make gpu-pretend")
	libraries = slices.DeleteFunc(libraries, func(path string) bool { return strings.Contains(path, "libnccl") })
	libraries = append(libraries, filepath.Join(folder, "../cuda/nvidia/nccl/lib/libnccl.so.2"))
	settings := []string{"LD_PRELOAD=" + strings.Join(libraries, ":"), "NCCL_SOCKET_IFNAME=^lo", "NCCL_SOCKET_FAMILY=AF_INET"}
	if code, _, stderr := runChild(t, "nccl", settings); code != 0 {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

func checkRealNCCL() error {
	if err := cli.SetNCCL(false); err != nil {
		return err
	}
	gpu, err := cli.OpenDevice("0", 1)
	if err != nil {
		return err
	}
	defer gpu.Close()
	version, err := ops.LoadNCCL() // resolves every symbol
	if err != nil {
		return err
	}
	if wheels, err := os.ReadFile("../../scripts/wheels/gpu.txt"); err != nil || !bytes.Contains(wheels, []byte("nvidia-nccl-cu13==="+version+" ")) {
		return fmt.Errorf("NCCL %s is not the version that is installed with torch (%v)", version, err)
	}
	id, err := ops.NewCommunicatorID()
	if err != nil {
		return err
	}
	// An ID is a random number of 8 bytes and the sockaddr_in at which NCCL listens.
	if address := netip.AddrFrom4([4]byte(id[12:16])); id[8] != 2 || !address.IsLoopback() {
		return fmt.Errorf("NCCL listens at %s (family %d), not on loopback", address, id[8])
	}
	// The simulated driver cannot run NCCL's kernels, so initialisation must return an error, and not block or crash.
	comm, err := gpu.NewCommunicator(id, 0, 1)
	if err != nil {
		return nil
	}
	defer comm.Close()
	for ready := false; !ready; time.Sleep(10 * time.Millisecond) {
		if ready, err = comm.Ready(); err != nil {
			return nil
		}
	}
	return errors.New("NCCL was initialised without a GPU")
}
