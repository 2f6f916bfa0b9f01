package bench

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"time"
)

// A resident process serves all repetitions of a comparison, because compiling or loading a network
// takes longer than measuring it. After its warm-up it prints its readiness. It then answers each line
// of its standard input, which names a task, with its timings, and exits at the end of the input.

// readiness is the first output of a resident process.
type readiness struct {
	Name   string    `json:"name,omitempty"`   // the configuration that a baseline found fastest
	Logits []float32 `json:"logits,omitempty"` // [N K], for `mp bench predict`

	Failures []string `json:"failures,omitempty"` // of a baseline's other configurations, each with its cause

	Parameters int64 `json:"parameters,omitempty"` // elements of the gradient, from a rank of DistributedDataParallel
}

// residentProcess is one rank of a variant.
type residentProcess struct {
	command *exec.Cmd
	tasks   io.WriteCloser
	replies *bufio.Reader
	stderr  bytes.Buffer
}

func startResidentProcess(c *exec.Cmd) (p *residentProcess, err error) {
	p = &residentProcess{command: c}
	c.Stderr = &p.stderr
	c.WaitDelay = time.Second // the workers of torch.compile may keep the pipe open
	if p.tasks, err = c.StdinPipe(); err != nil {
		return nil, err
	}
	stdout, err := c.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.replies = bufio.NewReader(stdout)
	return p, c.Start()
}

// receive decodes the next line of output. If the process exits instead, the error has its last message.
func (p *residentProcess) receive(reply any) error {
	line, err := p.replies.ReadBytes('\n')
	if err != nil {
		return cmp.Or(p.stop(), errors.New("exited without a result"))
	}
	if json.Unmarshal(line, reply) != nil {
		return fmt.Errorf("printed no result: %.100q", line)
	}
	return nil
}

// stop ends the process's input and waits for it to exit.
func (p *residentProcess) stop() error {
	p.tasks.Close()
	err := p.command.Wait()
	if errors.Is(err, exec.ErrWaitDelay) { // the process itself has succeeded
		return nil
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		exit.Stderr = p.stderr.Bytes()
	}
	return wrapExitError(p.command, err)
}

// resident is a variant whose processes are running.
type resident struct {
	variant
	ready   readiness
	ranks   rankProcesses
	failure error // at its start or in a task
}

// residents are the variants of one comparison.
type residents []*resident

// startResidents starts the variants one after another, so that no warm-up disturbs another. The caller
// must stop the result.
func startResidents(variants ...variant) (residents, error) {
	var all residents
	for _, v := range variants {
		r := &resident{variant: v}
		all = append(all, r)
		r.failure = r.start()
		if r.failure != nil && !r.isPeer {
			all.stop()
			return nil, r.wrapError(r.failure)
		}
	}
	return all, nil
}

func (r *resident) start() error {
	r.spec.Resident = true
	text, err := json.Marshal(r.spec)
	if err != nil {
		return err
	}
	for range max(r.spec.Workers, 1) {
		p, err := startResidentProcess(r.command(string(text)))
		if err != nil {
			return err
		}
		r.ranks = append(r.ranks, p)
		if err := p.receive(&r.ready); err != nil {
			return err
		}
		r.name = cmp.Or(r.ready.Name, r.name)
	}
	return nil
}

// measureTask runs a task on all ranks concurrently.
func (r *resident) measureTask(task string) (measurement, error) {
	if r.failure != nil {
		return nil, r.failure
	}
	for _, p := range r.ranks {
		_, _ = fmt.Fprintln(p.tasks, task) // if the process has exited, receive reports why
	}

	m := make(measurement, len(r.ranks))
	for rank, p := range r.ranks {
		if r.failure = p.receive(&m[rank]); r.failure != nil {
			return nil, r.failure
		}
		if len(m[rank].Seconds) == 0 {
			return nil, errors.New("printed no timings")
		}
	}
	return m, nil
}

// compare measures a task on each variant in turn, the given number of times.
func (all residents) compare(repetitions int, task string) ([]variantResults, error) {
	variants := make([]variant, len(all))
	for i, r := range all {
		variants[i] = r.variant
	}
	return alternate(repetitions, variants, func(i int) (measurement, error) { return all[i].measureTask(task) })
}

func (all residents) stop() {
	for _, r := range all {
		r.ranks.stop()
	}
}

// serveTasks is the loop of a resident process of mp.
func serveTasks(h Host, tasks io.Reader, ready readiness, measure func(task string) (timings, error)) error {
	if err := printMeasurement(h, ready); err != nil {
		return err
	}
	return answerTasks(h, tasks, measure)
}

// answerTasks prints the result of measure for each line of tasks.
func answerTasks[T any](h Host, tasks io.Reader, measure func(task string) (T, error)) error {
	lines := bufio.NewScanner(tasks)
	for lines.Scan() {
		t, err := measure(lines.Text())
		if err != nil {
			return err
		}
		if err := printMeasurement(h, t); err != nil {
			return err
		}
	}
	return lines.Err()
}

// repeatFor calls run, which returns its duration in seconds, at least once and until the durations add up to seconds.
func repeatFor(seconds float64, run func() (float64, error)) (t timings, err error) {
	cpu, err := cpuSeconds(true, func() error {
		for total := 0.; len(t.Seconds) == 0 || total < seconds; {
			took, err := run()
			if err != nil {
				return err
			}
			t.Seconds = append(t.Seconds, took)
			total += took
		}
		return nil
	})
	t.CPU = cpu / float64(max(len(t.Seconds), 1))
	return t, err
}
