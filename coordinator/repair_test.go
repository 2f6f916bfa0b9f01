package coordinator

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"mp/coordinator/files"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

const (
	olderWeights  = "checkpoints/update-00000100/model.safetensors"
	latestWeights = "checkpoints/update-00000200/model.safetensors"
)

// damages are the ways in which tests damage a file that contains "weights".
var damages = map[string]func(path string) error{
	"missing":   os.Remove,
	"truncated": func(path string) error { return os.Truncate(path, 3) },
	"altered":   func(path string) error { return os.WriteFile(path, []byte("weighty"), 0o644) },
}

// storeCheckpoints starts a job, and waits until the leader has two checkpoints of it.
func (c *testCluster) storeCheckpoints() (job string) {
	c.t.Helper()
	c.leader()
	job = c.submit(testSpec).Id
	c.startUploader()
	for _, step := range []int{100, 200} {
		if err := c.uploadCheckpoint(job, fmt.Sprintf("update-%08d", step), "latest", step, "weights"); err != nil {
			c.t.Fatal(err)
		}
	}
	return job
}

func (c *testCluster) awaitReplication() {
	c.t.Helper()
	testutil.WaitUntil(c.t, "all files are replicated", func() bool { n, _ := c.leader().Files.CountFilesAtRisk(); return n == 0 })
}

func (c *testCluster) damage(how, path string, nodes ...*testNode) {
	c.t.Helper()
	for _, n := range nodes {
		if err := damages[how](filepath.Join(n.cfg.RunsDir, "run", path)); err != nil {
			c.t.Fatal(err)
		}
	}
}

// causeBitRot alters a file that a node has verified, but not its metadata: only the first write to a mapped page
// updates the change time.
func (c *testCluster) causeBitRot(job, path string, n *testNode) {
	c.t.Helper()
	f, err := os.OpenFile(filepath.Join(n.cfg.RunsDir, "run", path), os.O_RDWR, 0)
	if err != nil {
		c.t.Fatal(err)
	}
	defer f.Close()
	page, err := syscall.Mmap(int(f.Fd()), 0, 1, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
	if err != nil {
		c.t.Fatal(err)
	}
	defer syscall.Munmap(page)

	store := files.New(n.cfg.RunsDir)
	intact := page[0]
	for range 10 { // the kernel may write the page back in between
		page[0] = intact
		if err := c.download(job, path); err != nil {
			c.t.Fatal(err)
		}
		verified := store.Stamp("run", path)
		page[0]++
		if store.Stamp("run", path) == verified {
			return
		}
	}
	c.t.Fatal("every write changed the file's metadata")
}

func (c *testCluster) download(job, path string) error {
	_, err := c.client().Download(c.context(), &mppb.FileName{Job: job, Path: path}, filepath.Join(c.t.TempDir(), "file"))
	return err
}

func (c *testCluster) awaitEvent(text string) {
	c.t.Helper()
	testutil.WaitUntil(c.t, "an event has "+text, func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return strings.Contains(strings.Join(c.events, "\n"), text)
	})
}

// failingDisks makes the disks of the nodes whose IDs it has as keys fail to store run files.
type failingDisks struct{ sync.Map }

func (d *failingDisks) configure(cfg *Config) {
	cfg.hooks.sync = func(*os.File) error {
		if _, fails := d.Load(cfg.ID); fails {
			return syscall.EIO
		}
		return nil
	}
}

func TestRepairDoesNotRecreateRenamedLocalRun(t *testing.T) {
	simulated(t, func(t *testing.T, nw network) {
		c := nw.newCluster(t, 1, func(cfg *Config) { cfg.Embedded = true })
		// The cluster's state is enough to restore the pointer to this checkpoint.
		if err := c.uploadCheckpoint(c.storeCheckpoints(), "best-00000200", "best", 200, "weights"); err != nil {
			t.Fatal(err)
		}
		run := filepath.Join(c.nodes[0].cfg.RunsDir, "run")
		if err := os.Rename(run, run+"-renamed"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second) // simulated time, for several rounds of repairs
		if _, err := os.Stat(run); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("stat of the old directory: got %v, want %v", err, fs.ErrNotExist)
		}
	})
}

func TestRepairKeepsHealthySiblings(t *testing.T) {
	simulated(t, func(t *testing.T, nw network) {
		c := nw.newCluster(t, 3, nil)
		c.storeCheckpoints()
		c.awaitReplication()
		for i, how := range slices.Sorted(maps.Keys(damages)) {
			n := c.nodes[i]
			sibling := files.ManifestOf("update-00000200")
			store := files.New(n.cfg.RunsDir)
			before := store.Stamp("run", sibling)
			c.damage(how, latestWeights, n)
			testutil.WaitUntil(t, "the "+how+" file is repaired", func() bool { return n.readRunFile(latestWeights) == "weights" })
			if store.Stamp("run", sibling) != before {
				t.Errorf("the repair of a %s file changed %s", how, sibling)
			}
		}
		c.awaitEvent("was restored from coordinator")
	})
}

func TestLostFileIsReportedAtOnce(t *testing.T) {
	for how := range damages {
		t.Run(how, func(t *testing.T) {
			simulated(t, func(t *testing.T, nw network) {
				c := nw.newCluster(t, 3, nil)
				job := c.storeCheckpoints()
				c.controlJob(job, mppb.SteerRequest_CANCEL, codes.OK)
				c.awaitReplication()
				c.damage(how, latestWeights, c.nodes...)
				start := time.Now()
				if err := c.download(job, latestWeights); !client.IsLost(err) {
					t.Errorf("got %v, want DATA_LOSS", err)
				}
				if took := time.Since(start); took > failAfter {
					t.Errorf("the download failed only after %s", took)
				}
				c.awaitEvent(latestWeights + " of job-1 is lost")
				if _, lost := c.leader().Files.CountFilesAtRisk(); lost != 1 {
					t.Errorf("%d files count as lost, want 1", lost)
				}
			})
		})
	}
}

func TestLostCheckpointFallsBackToCopyThenPrevious(t *testing.T) {
	simulated(t, func(t *testing.T, nw network) {
		var copied atomic.Value
		c := nw.newCluster(t, 1, func(cfg *Config) {
			cfg.OpenCopy = func(_ context.Context, key string) (io.ReadCloser, error) {
				if key != "run/"+latestWeights {
					return nil, fs.ErrNotExist
				}
				return io.NopCloser(strings.NewReader(copied.Load().(string))), nil
			}
		})
		job, n := c.storeCheckpoints(), c.nodes[0]
		copied.Store("weights")
		c.causeBitRot(job, latestWeights, n)
		if err := c.download(job, latestWeights); err != nil {
			t.Fatal(err)
		}
		c.awaitEvent("restored from the copy in --checkpoints")

		copied.Store("damaged")
		c.damage("truncated", latestWeights, n)
		c.awaitEvent("the latest checkpoint is update-00000100")
		testutil.WaitUntil(t, "the pointer moves back", func() bool { return n.readRunFile(files.LatestPointer) == "update-00000100\n" })
		if err := c.uploadCheckpoint(job, "update-00000200", "latest", 200, "weights"); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(c.download(job, latestWeights), c.download(job, olderWeights)); err != nil {
			t.Error(err)
		}
	})
}

func TestLeaderWithFailingDiskRelaysAndYields(t *testing.T) {
	simulated(t, func(t *testing.T, nw network) {
		var disks failingDisks
		c := nw.newCluster(t, 3, disks.configure)
		job, first := c.storeCheckpoints(), c.leader()
		c.awaitReplication()
		disks.Store(first.cfg.ID, true)
		c.damage("missing", latestWeights, first)
		if err := c.download(job, latestWeights); err != nil {
			t.Error(err)
		}
		if err := c.uploadCheckpoint(job, "update-00000300", "latest", 300, "weights"); err != nil {
			t.Error(err)
		}
	})
}

func TestMemberIsRemovedOnlyWhenOthersHaveItsFiles(t *testing.T) {
	for _, remedy := range []string{"repair", "force"} {
		t.Run(remedy, func(t *testing.T) {
			simulated(t, func(t *testing.T, nw network) {
				var disks failingDisks
				c := nw.newCluster(t, 3, disks.configure)
				c.controlJob(c.storeCheckpoints(), mppb.SteerRequest_CANCEL, codes.OK)
				c.awaitReplication()
				remove := func(force bool) error {
					return c.client().Do(c.context(), func(ctx context.Context, conn grpc.ClientConnInterface) error {
						_, err := mppb.NewCoordinatorsClient(conn).Remove(ctx, &mppb.Coordinator{Id: "a", Force: force})
						return err
					})
				}
				disks.Store("b", true)
				disks.Store("c", true)
				c.damage("altered", latestWeights, c.nodes[1:]...)
				if remedy == "force" {
					c.stopNode(c.nodes[0], ErrCrash)
				}
				if err := remove(false); !strings.Contains(fmt.Sprint(err), latestWeights) {
					t.Fatalf("got %v, want an error that names %s", err, latestWeights)
				}
				testutil.WaitUntil(t, "b reports the file", func() bool { n, _ := c.nodes[1].Files.CountFilesAtRisk(); return n > 0 })
				disks.Clear()
				testutil.WaitUntil(t, "a is removed", func() bool { time.Sleep(time.Second); return remove(remedy == "force") == nil })
				if got := c.nodes[1].readRunFile(latestWeights); remedy == "repair" && got != "weights" {
					t.Errorf("b has %q, want the repaired file", got)
				}
			})
		})
	}
}
