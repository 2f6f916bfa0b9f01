package pretendgpu

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/cmd"
	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/test/testenv"
	"mp/test/testutil"
)

// machineCluster is a coordinator and simulated machines, which differ in their host names.
type machineCluster struct {
	t            *testing.T
	dir, address string
	workers      map[string][]*exec.Cmd // by machine and GPU
}

// onMachine returns the prefix of a command that runs with its own host name.
func onMachine(name string) []string {
	prefix := []string{"unshare", "--uts"}
	if os.Getuid() != 0 {
		prefix = append(prefix, "--map-current-user", "--keep-caps")
	}
	return append(prefix, "sh", "-c", `hostname "$0" && exec "$@"`, name)
}

func newMachineCluster(t *testing.T, workers int) *machineCluster {
	probe := append(onMachine("a"), "true")
	testenv.Require(t, exec.Command(probe[0], probe[1:]...).Run() == nil,
		"root or user namespaces: on Ubuntu, run sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0")
	c := &machineCluster{t: t, dir: t.TempDir(), address: testutil.FreeAddress(t), workers: map[string][]*exec.Cmd{}}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(c.outputOf("coordinator"), c.outputOf("a"), c.outputOf("b"))
		}
	})
	c.start("coordinator", nil, "coordinator", "--listen", c.address, "--data-dir", filepath.Join(c.dir, "state"), "--runs", filepath.Join(c.dir, "runs"),
		"--http", "none", "--expect-workers", fmt.Sprint(workers), "--fail-after", "60s", "--standby-after", "0")
	return c
}

// start runs mp on a machine until the test ends.
func (c *machineCluster) start(machine string, settings []string, args ...string) *exec.Cmd {
	program, err := os.Executable()
	if err != nil {
		c.t.Fatal(err)
	}
	output, err := os.OpenFile(filepath.Join(c.dir, machine+".out"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		c.t.Fatal(err)
	}
	defer output.Close()
	args = slices.Concat(onMachine(machine), []string{program}, args)
	p := exec.CommandContext(c.t.Context(), args[0], args[1:]...)
	p.Env, p.Stdout, p.Stderr = Environ(c.t, simulatorDir, append(slices.Clone(settings), roleEnv+"=mp")...), output, output
	if err := p.Start(); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = p.Wait() }) // It has been killed.
	return p
}

func (c *machineCluster) outputOf(machine string) string {
	text, _ := os.ReadFile(filepath.Join(c.dir, machine+".out")) // empty before it starts
	return string(text)
}

func (c *machineCluster) logOf(machine string, gpu int) string {
	return filepath.Join(c.dir, fmt.Sprint(machine, gpu, ".log"))
}

// addMachine starts one worker per GPU, and waits until they have joined.
func (c *machineCluster) addMachine(name string, gpus int, data string, settings ...string) {
	for gpu := range gpus {
		own := append([]string{fmt.Sprint("PRETEND_GPUS=", gpus), "PRETEND_LOG=" + c.logOf(name, gpu)}, settings...)
		c.workers[name] = append(c.workers[name], c.start(name, own, "worker", "--coordinator", c.address, "--listen", "127.0.0.1:0", "--data", data,
			"--gpu", fmt.Sprint(gpu), "--name", fmt.Sprint("gpu-", name, gpu), "--restart=false",
			"--scratch", filepath.Join(c.dir, fmt.Sprint(name, gpu)), "--cache", filepath.Join(c.dir, "cache")))
	}
	for gpu := range gpus {
		worker := fmt.Sprint("gpu-", name, gpu)
		testutil.WaitUntil(c.t, worker+" has joined", func() bool { return strings.Contains(c.outputOf("coordinator"), worker) })
	}
}

func (c *machineCluster) kill(machine string) {
	for _, worker := range c.workers[machine] {
		_ = worker.Process.Kill() // It may have exited already.
	}
}

// mp runs a client command, and returns its standard output.
func (c *machineCluster) mp(args ...string) string {
	c.t.Helper()
	var stdout, stderr bytes.Buffer
	if code := cmd.Main(append(args, "--coordinator", c.address), &stdout, &stderr); code != exitcode.Done {
		c.t.Fatalf("mp %v exited with %d:\n%s%s", args, code, &stdout, &stderr)
	}
	return stdout.String()
}

func (c *machineCluster) submit(data string, args ...string) {
	c.t.Helper()
	c.mp(append([]string{"submit", data, "--upload=false", "--image-size", "32", "--precision", "fp32", "--pictures=false"}, args...)...)
}

// finish waits for a job, and returns its run directory and its event log.
func (c *machineCluster) finish(job string) (run, events string) {
	c.t.Helper()
	testutil.WaitUntil(c.t, job+" is done", func() bool { return strings.Contains(c.outputOf("coordinator"), job+" is done") })
	run = filepath.Join(c.dir, job)
	c.mp("jobs", "fetch", job, "--out", run)
	text, err := os.ReadFile(filepath.Join(run, rundir.EventsFile))
	if err != nil {
		c.t.Fatal(err)
	}
	return run, string(text)
}

func (c *machineCluster) checkWeights(job, want string) {
	c.t.Helper()
	if got := c.mp("jobs", "show", job, "--json"); !strings.Contains(got, want) {
		c.t.Errorf("want the weights %s of one GPU in:\n%s", want, got)
	}
}

// stepsOf returns the costs of a GPU's steps so far, by communicator.
func (c *machineCluster) stepsOf(machine string, gpu int) (steps [][]Counts) {
	events, _ := ReadLog(c.logOf(machine, gpu)) // none if the last line is incomplete
	start := 0
	for i, e := range events {
		switch {
		case e.Kind == "nccl" && strings.HasPrefix(e.Detail, "init"):
			steps = append(steps, nil)
		case e.Kind == "kernel" && strings.HasPrefix(e.Detail, updateKernelPrefix):
			if counts, err := Count(events[start:i]); err == nil && counts.Collectives > 0 {
				steps[len(steps)-1] = append(steps[len(steps)-1], counts)
			}
			start = i
		}
	}
	return steps
}

// checkHostBytes checks that a GPU copies its share of the gradient to the host in its cheapest step, and as much back.
func checkHostBytes(t *testing.T, steps []Counts, elements, gpus int) {
	t.Helper()
	const padding, inputs = 2560, 2048 // bytes
	gradient := 4 * elements
	step := slices.MinFunc(steps, func(a, b Counts) int { return a.BytesDown - b.BytesDown })
	t.Logf("one of %d GPUs copies %d bytes down and %d up, of %d", gpus, step.BytesDown, step.BytesUp, gradient)
	if share := gradient / gpus; step.BytesDown < share || step.BytesDown > share+padding {
		t.Errorf("one of %d GPUs copies %d bytes to the host, want %d", gpus, step.BytesDown, share)
	}
	if step.BytesUp > step.BytesDown+inputs {
		t.Errorf("one of %d GPUs copies %d bytes from the host, want %d", gpus, step.BytesUp, step.BytesDown)
	}
}
