// Package grid expands a job file into runs, and trains and attacks those that are missing, on this machine (local.go) or
// on a cluster (cluster.go). It keeps no state of its own: runs and attacks are found again by hashes of what they
// compute. Start reading at Read; DESIGN.md has the reasons.
package grid

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"mp/app/launch"
	"mp/data/pack"
	"mp/run"
	"mp/run/job"
)

// Limits of a grid. A coordinator queues 1,000 jobs.
const (
	maxRuns    = 500
	maxAttacks = 100 // entries
)

// Grid is the expanded grid of a request. Call Train or Submit once.
type Grid struct {
	name     string
	request  launch.Request // what all cells share
	cells    []*cell
	attacks  []attack
	datasets map[string]pack.Dataset // the open packs by their hashes, which cells share
}

// cell is one combination of values, and its run.
type cell struct {
	combination
	request  launch.Request
	explicit job.Spec // the values that request sets

	// These are set by prepare.
	plan   launch.Plan
	id     string // hash of what the run computes
	status RunStatus
}

// Read expands the grid in the job files of r. It returns nil if they have neither a grid nor attacks.
func Read(r launch.Request) (*Grid, error) {
	f, err := readFiles(r.JobFiles)
	if err != nil || f.grid == nil && f.attacks == nil {
		return nil, err
	}
	if r.Flags.Values.Resume == "auto" { // which a grid always does; Slurm's script passes it
		r.Flags.Values.Resume, r.Flags.Set = "", maps.Clone(r.Flags.Set)
		delete(r.Flags.Set, "resume")
	}
	common, err := r.ReadExplicit()
	if err != nil {
		return nil, err
	}
	if common.Resume != "" {
		return nil, fmt.Errorf("%w: %w", job.ErrConfig, errResume)
	}
	g := &Grid{request: r, datasets: map[string]pack.Dataset{}}
	if g.name, err = chooseGridName(common.Name, filepath.Base(cmp.Or(f.grid, f.attacks).file)); err != nil {
		return nil, err
	}
	if g.attacks, err = parseAttacks(f.attacks); err != nil {
		return nil, err
	}
	combinations := []combination{{}}
	if f.grid != nil {
		if combinations, err = expandGrid(f.grid); err != nil {
			return nil, err
		}
	}
	for _, values := range combinations {
		c := &cell{combination: values}
		if err := f.checkNotOverridden(values, r); err != nil {
			return nil, err
		}
		if c.request, err = g.buildRequest(values, common); err != nil {
			return nil, err
		}
		if c.explicit, err = c.request.ReadExplicit(); err != nil {
			return nil, err
		}
		g.cells = append(g.cells, c)
	}
	return g, nil
}

var errResume = errors.New("a grid cannot be used with --resume: repeat its command without that to continue all runs, or use --init to start them from a run's weights")

// HasAttacks reports whether the grid evaluates its runs.
func (g *Grid) HasAttacks() bool { return len(g.attacks) > 0 }

// files is the part of some job files that concerns a grid. As for any key, the last file wins.
type files struct {
	grid, attacks *node             // nil if absent
	later         map[string]string // the files after the grid's, by the options that they set
}

func readFiles(paths []string) (f files, err error) {
	f.later = map[string]string{}
	for _, path := range paths {
		content, err := run.ReadJobFile(path)
		if err != nil {
			return f, err
		}
		keys := job.ListFileKeys(content)
		for _, key := range keys {
			f.later[key] = path
		}
		if !slices.ContainsFunc(keys, job.IsGridKey) {
			continue
		}
		root, err := parseTree(path, content)
		if err != nil {
			return f, err
		}
		if grid := root.find(job.GridKey); grid != nil {
			f.grid = grid
			clear(f.later)
		}
		f.attacks = cmp.Or(root.find(job.AttacksKey), f.attacks)
	}
	return f, nil
}

// checkNotOverridden rejects a source with a higher precedence that sets an option of the grid. One of them would have no effect.
func (f files) checkNotOverridden(c combination, r launch.Request) error {
	inFlag, _ := job.ParseHyperparameters(r.Flags.Values.Hyperparameters) // buildRequest reports the error
	for _, s := range c.settings {
		source := f.later[s.key]
		switch name, isHyperparameter := strings.CutPrefix(s.key, hyperparameterPrefix); {
		case isHyperparameter && inFlag[name] != "":
			source = "--hyperparameters"
		case s.key == "data" && r.Data != "":
			source = "the argument DATA"
		case r.Flags.Set[s.key]:
			source = cmp.Or(r.Flags.Variables[s.key], "--"+s.key)
		}
		if source != "" {
			return s.node.errorf("%s is set by both the grid and %s: remove one of them", s.key, source)
		}
	}
	return nil
}

// buildRequest returns the grid's request with the values of c as flags. Its hyperparameters are added to the common ones.
func (g *Grid) buildRequest(c combination, common job.Spec) (launch.Request, error) {
	r := g.request
	r.Flags.Set = map[string]bool{}
	maps.Copy(r.Flags.Set, g.request.Flags.Set)
	r.Flags.Values.Name, r.Flags.Set["name"] = g.name, true
	hyperparameters, err := job.ParseHyperparameters(common.Hyperparameters)
	if err != nil {
		return r, fmt.Errorf("%w: --hyperparameters %w", job.ErrConfig, err)
	}
	for _, s := range c.settings {
		switch name, isHyperparameter := strings.CutPrefix(s.key, hyperparameterPrefix); {
		case isHyperparameter:
			hyperparameters[name] = s.value
		case s.key == "data":
			r.Data = s.value
		default:
			o, _ := job.FindOption(s.key) // expandGrid has checked the key
			if err := o.Set(&r.Flags.Values, s.value); err != nil {
				return r, s.node.errorf("%w", err)
			}
			r.Flags.Set[s.key] = true
		}
	}
	if len(hyperparameters) > 0 {
		r.Flags.Values.Hyperparameters, r.Flags.Set[hyperparametersKey] = strings.Join(formatPairs(hyperparameters), ","), true
	}
	return r, nil
}

// formatPairs returns NAME=VALUE for each entry, sorted by name.
func formatPairs(values map[string]string) (pairs []string) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		pairs = append(pairs, name+"="+values[name])
	}
	return pairs
}
