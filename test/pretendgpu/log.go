package pretendgpu

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
)

// Event is one CUDA call in the simulator's log.
type Event struct {
	Process, GPU int
	// Kind is one of
	//
	//	copy        a memory copy
	//	wait        the host synchronizes with the GPU
	//	kernel      a kernel launch
	//	library     a cuBLAS or cuDNN call
	//	allocate    a driver allocation
	//	set         a memset
	//	graph       a graph launch; Detail is its number of operations
	//	ask         a query of the GPU's free memory
	//	context     a CUDA context is created
	//	captured    an operation recorded in a graph
	//	signal      a CUDA event that a graph records
	//	collective  an NCCL call
	//	overlap     a collective starts; Detail is the amount of work left on the default stream
	//	bytes       Detail is an operation's memory traffic, followed by its name
	//	blocks      Detail is the number of blocks of one of mp's kernels, followed by its name
	//	nccl        Detail is init or abort
	Kind string
	// Detail depends on Kind: "down 1024 pageable" for a copy, the name of a kernel or of a cuBLAS
	// or cuDNN function, or "event 1.5" for a wait, where 1.5 is the process's CPU seconds.
	Detail string
}

// ReadLog reads the file that PRETEND_LOG names.
func ReadLog(path string) ([]Event, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var all []Event
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		var e Event
		if _, err := fmt.Sscan(lines.Text(), &e.Process, &e.GPU, &e.Kind); err != nil {
			return nil, fmt.Errorf("%s: %q: %w", path, lines.Text(), err)
		}
		_, e.Detail, _ = strings.Cut(lines.Text(), " "+e.Kind+" ")
		all = append(all, e)
	}
	return all, lines.Err()
}

// Counts summarizes a sequence of events.
type Counts struct {
	Waits       int // host-device synchronizations
	Up, Down    int // host-to-device and device-to-host copies
	BytesUp     int
	BytesDown   int
	Pageable    int // copies of memory that is not pinned, which the GPU cannot access directly
	Allocations int // driver allocations
	Kernels     int
	Libraries   int // cuBLAS and cuDNN calls, each of which launches at least one kernel
	OnDevice    int // device-to-device copies and memsets
	Collectives int // NCCL calls
	Graphs      int // graph launches
	InGraphs    int // operations inside those graphs, which the host does not launch
}

// Launches returns the number of operations that the host enqueues on the GPU.
func (c Counts) Launches() int {
	return c.Up + c.Down + c.Kernels + c.Libraries + c.OnDevice + c.Graphs + c.Collectives
}

// Count summarizes events.
func Count(events []Event) (c Counts, err error) {
	for _, e := range events {
		switch e.Kind {
		case "wait":
			c.Waits++
		case "kernel":
			c.Kernels++
		case "library":
			c.Libraries++
		case "collective":
			c.Collectives++
		case "set":
			c.OnDevice++
		case "allocate":
			c.Allocations++
		case "graph":
			n, err := strconv.Atoi(e.Detail)
			if err != nil {
				return c, fmt.Errorf("graph %q: %w", e.Detail, err)
			}
			c.Graphs, c.InGraphs = c.Graphs+1, c.InGraphs+n
		case "copy":
			var direction, memory string
			var bytes int
			if _, err := fmt.Sscan(e.Detail, &direction, &bytes, &memory); err != nil {
				return c, fmt.Errorf("copy %q: %w", e.Detail, err)
			}
			switch direction {
			case "up":
				c.Up, c.BytesUp = c.Up+1, c.BytesUp+bytes
			case "down":
				c.Down, c.BytesDown = c.Down+1, c.BytesDown+bytes
			case "device":
				c.OnDevice++
			}
			if memory == "pageable" {
				c.Pageable++
			}
		}
	}
	return c, nil
}

// updateKernelPrefix starts the name of the optimizer's kernel.
const updateKernelPrefix = "step<"

// SteadyStep returns the events of a typical training step of a process: one with the most frequent
// Counts. Each step ends with the optimizer's kernel. It returns an error if no two steps have
// equal Counts.
func SteadyStep(events []Event, process int) ([]Event, error) {
	var steps [][]Event
	var step []Event
	frequency := map[Counts]int{}
	for _, e := range events {
		if e.Process != process {
			continue
		}
		step = append(step, e)
		if e.Kind != "kernel" || !strings.HasPrefix(e.Detail, updateKernelPrefix) {
			continue
		}
		c, err := Count(step)
		if err != nil {
			return nil, err
		}
		switch runsNetwork := c.Graphs+c.Libraries > 0; {
		case c.Up == 0: // it continues an update with Muon or parameter groups, and counts towards the next step
		case !runsNetwork: // the check of the kernels at start
			step = nil
		default:
			frequency[c]++
			steps, step = append(steps, step), nil
		}
	}
	var steady []Event
	most := 1
	for _, s := range steps {
		if c, err := Count(s); err == nil && frequency[c] > most {
			steady, most = s, frequency[c]
		}
	}
	if steady == nil {
		return nil, errors.New("no two steps are alike: train for more")
	}
	return steady, nil
}
