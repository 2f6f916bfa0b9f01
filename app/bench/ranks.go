package bench

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"sync"
)

// rankProcesses are the processes of one measurement, by rank.
type rankProcesses []*residentProcess

// startRanks starts n processes. command receives the settings that spec returns, as JSON. The caller must stop the result.
func startRanks(n int, spec func(rank int) any, command func(rank int, spec string) *exec.Cmd) (all rankProcesses, err error) {
	for rank := range n {
		var p *residentProcess
		text, err := json.Marshal(spec(rank))
		if err == nil {
			p, err = startResidentProcess(command(rank, string(text)))
		}
		if err != nil {
			all.kill()
			all.stop()
			return nil, fmt.Errorf("rank %d: %w", rank, err)
		}
		all = append(all, p)
	}
	return all, nil
}

// await calls read for all ranks concurrently. The first failure kills all ranks, which would otherwise wait for the missing one.
func (all rankProcesses) await(read func(rank int, p *residentProcess) error) (first error) {
	var reads sync.WaitGroup
	var failure sync.Once
	for rank, p := range all {
		reads.Go(func() {
			if err := read(rank, p); err != nil {
				failure.Do(func() { first = fmt.Errorf("rank %d: %w", rank, err) })
				all.kill()
			}
		})
	}
	reads.Wait()
	return first
}

func (all rankProcesses) kill() {
	for _, p := range all {
		_ = p.command.Process.Kill() // fails only if it has already exited
	}
}

func (all rankProcesses) stop() {
	for _, p := range all {
		_ = p.stop() // its results or its error have been reported
	}
}
