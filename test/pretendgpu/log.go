package pretendgpu

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
)

// Event is something that a process asked of its GPU.
type Event struct {
	Process, GPU int
	What         string // copy, wait, kernel, library, allocate, set, graph, ask or context; captured: what a graph will do; signal: an event that a graph records; collective: a call of NCCL;
	// overlap: a collective starts while the default stream has so much work left; nccl: init or abort
	Detail string // such as "down 1024 pageable" of a copy, the name of a kernel or of a function of cuBLAS or cuDNN, and "event 1.5" of a wait: the process's seconds on a processor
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
		if _, err := fmt.Sscan(lines.Text(), &e.Process, &e.GPU, &e.What); err != nil {
			return nil, fmt.Errorf("%s: %q: %w", path, lines.Text(), err)
		}
		_, e.Detail, _ = strings.Cut(lines.Text(), " "+e.What+" ")
		all = append(all, e)
	}
	return all, lines.Err()
}

// Counts is what a number of events cost.
type Counts struct {
	Waits       int // of the host for the GPU
	Up, Down    int // copies to the GPU and from it
	BytesUp     int
	BytesDown   int
	Pageable    int // copies of memory that is not page-locked, which the GPU cannot fetch itself
	Allocations int // of the driver
	Kernels     int
	Libraries   int // calls of cuBLAS and cuDNN that start kernels, at least one each
	Inside      int // copies within the GPU, and memory that is set: the host starts each
	Collectives int // calls of NCCL
	Graphs      int // that are launched
	Recorded    int // kernels, calls and copies of those graphs: the host starts none of them
}

// Starts is how many pieces of work the host starts on the GPU.
func (c Counts) Starts() int {
	return c.Up + c.Down + c.Kernels + c.Libraries + c.Inside + c.Graphs + c.Collectives
}

// Count adds events up.
func Count(events []Event) (c Counts, err error) {
	for _, e := range events {
		switch e.What {
		case "wait":
			c.Waits++
		case "kernel":
			c.Kernels++
		case "library":
			c.Libraries++
		case "collective":
			c.Collectives++
		case "set":
			c.Inside++
		case "allocate":
			c.Allocations++
		case "graph":
			n, err := strconv.Atoi(e.Detail)
			if err != nil {
				return c, fmt.Errorf("graph %q: %w", e.Detail, err)
			}
			c.Graphs, c.Recorded = c.Graphs+1, c.Recorded+n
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
				c.Inside++
			}
			if memory == "pageable" {
				c.Pageable++
			}
		}
	}
	return c, nil
}

// update is the kernel that changes the weights.
const update = "step<"

// SteadyStep returns the events of one step of a training process in which nothing happens but training: of the steps, most are like it. each
// ends with the kernel that changes the weights.
func SteadyStep(events []Event, process int) ([]Event, error) {
	var steps [][]Event
	var step []Event
	alike := map[Counts]int{}
	for _, e := range events {
		if e.Process != process {
			continue
		}
		step = append(step, e)
		if e.What != "kernel" || !strings.HasPrefix(e.Detail, update) {
			continue
		}
		c, err := Count(step)
		if err != nil {
			return nil, err
		}
		if c.Up > 0 { // else it is the rest of an update with Muon or parameter groups, which counts towards the next step
			alike[c]++
			steps, step = append(steps, step), nil
		}
	}
	var steady []Event
	most := 1
	for _, s := range steps {
		if c, err := Count(s); err == nil && alike[c] > most {
			steady, most = s, alike[c]
		}
	}
	if steady == nil {
		return nil, errors.New("no two steps are alike: train for more")
	}
	return steady, nil
}
