package bench

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"mp/internal/host"
	"mp/internal/tempdir"
)

// pinnedMachines are simulated machines with one CPU each.
type pinnedMachines struct {
	links *links
	cpus  []int // by machine
}

// pickCPUs returns n CPUs that this process may use. If there are too few, it warns and repeats them.
func pickCPUs(h Host, n int) ([]int, error) {
	var allowed unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		return nil, fmt.Errorf("read the CPU affinity: %w", err)
	}
	if cores := host.Local.Cores(); cores < n {
		fmt.Fprintf(h.Stderr, "warning: %d workers share %d cores, so the figures measure oversubscription\n", n, cores)
	}
	var cpus []int
	for cpu := 0; len(cpus) < allowed.Count(); cpu++ {
		if allowed.IsSet(cpu) {
			cpus = append(cpus, cpu)
		}
	}
	return slices.Repeat(cpus, n)[:n], nil
}

// throttle sets the speed of the links in Mbit/s, with a burst that is negligible in a step but covers late timers.
func (m pinnedMachines) throttle(ctx context.Context, mbit float64) error {
	const burstSeconds = 0.002
	return m.links.setSpeed(ctx, mbit, max(2*jumboMTU, int(burstSeconds*mbit*1e6/8)))
}

// linkedGroup is a resident whose ranks train together, one on each machine.
type linkedGroup struct {
	resident
	machines   pinnedMachines
	parameters int64 // see readiness
}

// startGroup starts the ranks of v and waits for their warm-up. The caller must stop the result.
func (m pinnedMachines) startGroup(ctx context.Context, v variant) (g *linkedGroup, err error) {
	if err := m.throttle(ctx, unthrottledSpeed); err != nil {
		return nil, err
	}
	if v.spec.Dir, err = tempdir.New("bench"); err != nil {
		return nil, err
	}
	g = &linkedGroup{resident: resident{variant: v}, machines: m}
	specOf := func(rank int) any {
		v.spec.Rank = rank
		return v.spec
	}
	g.ranks, err = startRanks(len(m.cpus), specOf, func(rank int, spec string) *exec.Cmd {
		pin := []string{"taskset", "--cpu-list", strconv.Itoa(m.cpus[rank])}
		return m.links.command(ctx, rank, slices.Concat(pin, v.command(spec).Args))
	})

	ready := make([]readiness, len(m.cpus))
	if err == nil {
		err = g.ranks.await(func(rank int, p *residentProcess) error { return p.receive(&ready[rank]) })
	}
	if err != nil {
		g.stop()
		return nil, err
	}
	g.parameters = ready[0].Parameters
	return g, nil
}

// linkedStep is the cost of a step.
type linkedStep struct {
	seconds   float64 // of the slowest rank
	sentBytes int64   // by rank 0
}

// measureStep runs one step on links of mbit Mbit/s.
func (g *linkedGroup) measureStep(ctx context.Context, mbit float64) (linkedStep, error) {
	if err := g.machines.throttle(ctx, mbit); err != nil {
		return linkedStep{}, err
	}
	before, err := g.machines.links.readSentBytes(ctx, 0)
	if err != nil {
		return linkedStep{}, err
	}
	m, err := g.measureTask("step")
	if err != nil {
		return linkedStep{}, g.wrapError(err)
	}
	after, err := g.machines.links.readSentBytes(ctx, 0)
	if err != nil {
		return linkedStep{}, err
	}

	step := linkedStep{sentBytes: after - before}
	for _, rank := range m {
		step.seconds = max(step.seconds, rank.Seconds[0])
	}
	return step, nil
}

func (g *linkedGroup) stop() {
	g.ranks.kill()
	g.ranks.stop()
	os.RemoveAll(g.spec.Dir)
}
