package verify

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"mp/checkpoint"
	"mp/internal/glob"
	"mp/job"
	"mp/metrics"
)

// run is what a run's directory says of itself.
type run struct {
	dir         string
	start       metrics.Start // the last one: a run that went on elsewhere may have several
	steps       int           // updates of an epoch; 0: not known
	events      []metrics.Event
	states      []metrics.State // by update
	views       []int           // updates after which other workers took over
	checkpoints []saved         // with which training can go on, by update
}

// saved is a checkpoint of a run.
type saved struct {
	name   string
	update int
	sha256 string // of its weights as they are now
	whole  error  // why it cannot be read; nil: it can
}

// read reads a run's files.
func read(dir string) (*run, error) {
	if info, err := os.Stat(filepath.Join(dir, checkpoint.JobFile)); err != nil || info.IsDir() {
		return nil, fmt.Errorf("%w: %s is no run: it has no %s", job.ErrConfig, dir, checkpoint.JobFile)
	}
	r := &run{dir: dir}
	for _, name := range []string{checkpoint.EventsFile, checkpoint.MetricsFile} {
		if err := r.readEvents(name); err != nil {
			return nil, err
		}
	}
	slices.SortStableFunc(r.states, func(a, b metrics.State) int { return a.Update - b.Update })
	return r, r.readCheckpoints()
}

func (r *run) readEvents(name string) error {
	f, err := os.Open(filepath.Join(r.dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read run: %w", err)
	}
	defer f.Close()
	events, err := metrics.Read(f)
	if err != nil {
		return fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	for _, e := range events {
		switch {
		case e.Start != nil:
			r.start = *e.Start
		case e.State != nil:
			r.states = append(r.states, *e.State)
		case e.View != nil:
			r.views = append(r.views, e.View.Update)
		case e.Step != nil:
			r.steps = e.Step.Steps
		}
	}
	r.events = append(r.events, events...)
	return nil
}

// readCheckpoints looks at the weights of every checkpoint with which training can go on.
func (r *run) readCheckpoints() error {
	folders, err := glob.In(filepath.Join(r.dir, checkpoint.CheckpointsFolder), "update-*")
	if err != nil {
		return err
	}
	for _, folder := range folders {
		s := saved{name: filepath.Base(folder)}
		if _, err := fmt.Sscanf(s.name, "update-%d", &s.update); err != nil {
			continue
		}
		if o, err := checkpoint.Open(folder); err != nil {
			s.whole = err
		} else {
			s.sha256 = o.Digest()
			o.Close()
		}
		r.checkpoints = append(r.checkpoints, s)
	}
	slices.SortFunc(r.checkpoints, func(a, b saved) int { return a.update - b.update })
	return nil
}

// state is what the run recorded after an update.
func (r *run) state(update int) (metrics.State, bool) {
	i, found := slices.BinarySearchFunc(r.states, update, func(s metrics.State, u int) int { return s.Update - u })
	if !found {
		return metrics.State{}, false
	}
	return r.states[i], true
}

// stretch is a part of a run that can be computed again.
type stretch struct {
	from, to int    // updates done
	begin    string // name of the checkpoint; empty: as the run began
}

// near is how many updates away the end of an epoch may be. Its validation is compared, too.
const near = 1000

// stretches are parts from each beginning that is kept to the end of its epoch, or in a long one to the next recorded state.
func (r *run) stretches() []stretch {
	var out []stretch
	add := func(from int, begin string) {
		next := slices.IndexFunc(r.states, func(s metrics.State) bool { return s.Update > from })
		if next < 0 {
			return
		}
		to := r.states[next].Update
		for _, s := range r.states[next:] {
			if r.steps > 0 && s.Update%r.steps == 0 {
				if s.Update-from <= near {
					to = s.Update
				}
				break
			}
		}
		out = append(out, stretch{from: from, to: to, begin: begin})
	}
	if r.start.Update == 0 { // else it began elsewhere
		add(0, "")
	}
	for _, c := range r.checkpoints {
		if c.whole == nil && c.update > 0 {
			add(c.update, c.name)
		}
	}
	return out
}

// whole is the run from its beginning to its last recorded state.
func (r *run) whole() []stretch {
	if len(r.states) == 0 || r.start.Update > 0 {
		return nil
	}
	return []stretch{{to: r.states[len(r.states)-1].Update}}
}
