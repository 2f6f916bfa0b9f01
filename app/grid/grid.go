// Package grid expands a job file into runs, and trains and attacks those that are missing, on this machine (local.go) or
// on a cluster (cluster.go). Runs and attacks are found again by hashes of what they compute, and each run stores which
// of them the file specifies. Start reading at Read; DESIGN.md has the reasons.
package grid

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"mp/app/launch"
	"mp/data/pack"
	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/job"
)

// Limits of a grid. A coordinator queues 5,000 jobs.
const (
	maxRuns    = 4000
	maxAttacks = 100 // entries, with their axes expanded
)

// Grid is the expanded grid of a request. Call Train or Submit once.
type Grid struct {
	name          string
	releasedName  string         // see adoptReleasedName
	request       launch.Request // what all cells share
	cells         []*cell
	entries       []attack
	datasets      map[string]pack.Dataset // the open packs by their hashes, which cells share
	checkedModels map[string]bool         // see checkModel

	attacker attacker
	inputs   sync.Map // adversarial.Inputs by formatInputsKey
	plans    *planWriter
	listJobs func() ([]job.Spec, error) // for launch.Request.ListGridJobs
}

// cell is one combination of values, and its run.
type cell struct {
	combination                // including the inherited values
	request     launch.Request // without the parent's paths; see linkRequest
	explicit    job.Spec       // the values that the user sets

	stage     string      // empty in a grid without stages
	axes      combination // the values of job.GridKey
	own       combination // the values that are not inherited
	parent    *cell       // nil in the first stage
	children  []*cell
	fromEpoch int // the parent's epochs after which it is resumed; 0: all

	// These are set by prepare.
	plan            launch.Plan // only a preview if there is a parent
	id              string      // hash of what the run computes
	inputs          []string    // listOwnInputs, if there is a parent
	fromCheckpoint  string      // the name of the checkpoint of fromEpoch
	keptCheckpoints int         // see countKeptCheckpoints
	threat          threatModel
	attacks         []attack
	status          RunStatus

	run *storedRun // nil while it is missing
}

// Read expands the grid in the job files of r. It returns nil if they have no grid, stages or attacks.
func Read(r launch.Request) (*Grid, error) {
	f, err := readFiles(r.JobFiles)
	first := cmp.Or(f.grid, f.stages, f.attacks)
	if err != nil || first == nil {
		return nil, err
	}

	if r.Flags.Values.Resume == "auto" { // which a grid always does; Slurm's script passes it
		r.Flags.Values.Resume = ""
		r.Flags.Set = maps.Clone(r.Flags.Set)
		delete(r.Flags.Set, "resume")
	}

	r.ParsedFiles = &sync.Map{}
	common, err := r.ReadExplicit()
	if err != nil {
		return nil, err
	}
	if r.Flags.Values.Resume != "" || common.Resume == "auto" {
		return nil, fmt.Errorf("%w: %w", job.ErrConfig, errResume)
	}

	g := &Grid{request: r, datasets: map[string]pack.Dataset{}, checkedModels: map[string]bool{}}
	if g.name, err = chooseGridName(common.Name, filepath.Base(first.file)); err != nil {
		return nil, err
	}
	g.releasedName = cmp.Or(common.Name, deriveReleasedName(filepath.Base(first.file)))

	stages, err := parseStages(f.stages)
	if err != nil {
		return nil, err
	}
	if g.entries, err = parseAttacks(f.attacks, stages); err != nil {
		return nil, err
	}

	combinations := []combination{{}}
	if f.grid != nil {
		if combinations, err = expandGrid(f.grid); err != nil {
			return nil, err
		}
	}
	if g.cells, err = expandStages(combinations, stages); err != nil {
		return nil, err
	}

	for _, c := range g.cells {
		if err := f.checkNotOverridden(c.own, r); err != nil {
			return nil, err
		}
		if err := g.setRequest(c, common); err != nil {
			return nil, err
		}
	}
	return g, nil
}

// setRequest sets c.request and c.explicit. common has the options outside the grid.
func (g *Grid) setRequest(c *cell, common job.Spec) (err error) {
	if c.request, err = g.buildRequest(g.request, c.combination, common); err != nil {
		return err
	}
	if c.explicit, err = c.request.ReadExplicit(); err != nil || !c.resumesParent() {
		return err
	}
	// The other options come from the parent's checkpoint.
	placement := launch.Request{Local: g.request.Local, Cluster: g.request.Cluster, FindRun: g.request.FindRun}
	c.request, err = g.buildRequest(placement, c.own, job.Spec{})
	return err
}

var errResume = errors.New("a grid cannot be used with --resume: repeat its command without that to continue all runs, " +
	"or write \"resume: RUN\" in the file to start them from that run")

// NeedsClient reports whether the grid has attacks or later stages, which only a running Submit starts.
func (g *Grid) NeedsClient() bool {
	return len(g.entries) > 0 || slices.ContainsFunc(g.cells, func(c *cell) bool { return c.parent != nil })
}

// files is the part of some job files that concerns a grid. As for any key, the last file wins.
type files struct {
	grid, stages, attacks *node // nil if absent
	paths                 []string
	lastSetBy             map[string]int // index in paths, by option
}

func readFiles(paths []string) (f files, err error) {
	f.paths = paths
	f.lastSetBy = map[string]int{}
	for i, path := range paths {
		content, err := run.ReadJobFile(path)
		if err != nil {
			return f, err
		}
		keys := job.ListFileKeys(content)
		for _, key := range keys {
			f.lastSetBy[key] = i
		}
		if !slices.ContainsFunc(keys, job.IsGridKey) {
			continue
		}
		root, err := parseTree(path, content)
		if err != nil {
			return f, err
		}
		f.grid = cmp.Or(root.find(job.GridKey), f.grid)
		f.stages = cmp.Or(root.find(job.StagesKey), f.stages)
		f.attacks = cmp.Or(root.find(job.AttacksKey), f.attacks)
	}
	return f, nil
}

// checkNotOverridden rejects a source with a higher precedence that sets an option of the grid. One of them would have no effect.
func (f files) checkNotOverridden(c combination, r launch.Request) error {
	inFlag, _ := job.ParseHyperparameters(r.Flags.Values.Hyperparameters) // buildRequest reports the error
	for _, s := range c.settings {
		source := ""
		if last := f.lastSetBy[s.key]; !slices.Contains(f.paths[last:], s.node.file) {
			source = f.paths[last]
		}
		switch name, isHyperparameter := strings.CutPrefix(s.key, hyperparameterPrefix); {
		case isHyperparameter && inFlag[name] != "":
			source = "--hyperparameters"
		case s.key == "data" && r.Data != "":
			source = "the argument DATA"
		case r.Flags.Set[s.key]:
			source = cmp.Or(r.Flags.Variables[s.key], "--"+s.key)
		}
		if source != "" && !s.namesStage {
			return s.node.errorf("%s is set by both the grid and %s: remove one of them", s.key, source)
		}
	}
	return nil
}

// buildRequest returns r with the values of c as flags. Its hyperparameters are added to the common ones.
func (g *Grid) buildRequest(r launch.Request, c combination, common job.Spec) (launch.Request, error) {
	r.Flags = r.Flags.Clone()
	r.Flags.Copy(job.Spec{Name: g.name}, "name")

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
		case s.namesStage, s.key == fromEpochKey:
		default:
			value, err := s.locateRun(r)
			if err != nil {
				return r, s.node.errorf("%s: %w", s.key, err)
			}
			o, _ := job.FindOption(s.key) // expandGrid has checked the key
			if err := o.Set(&r.Flags.Values, value); err != nil {
				return r, s.node.errorf("%w", err)
			}
			r.Flags.Set[s.key] = true
		}
	}

	if len(hyperparameters) > 0 {
		r.Flags.Values.Hyperparameters = strings.Join(formatPairs(hyperparameters), ",")
		r.Flags.Set[hyperparametersKey] = true
	}
	return r, nil
}

// locateRun returns the value of s, with a path for the name of a run.
func (s setting) locateRun(r launch.Request) (string, error) {
	if !takesRun(s.key) || r.FindRun == nil {
		return s.value, nil
	}
	path, err := r.FindRun(s.key, s.value)
	switch {
	case err != nil || s.key != resumeKey:
		return path, err
	case path == "auto" || !fspath.Exists(path):
		return "", fmt.Errorf("%s: no such run or checkpoint; `mp runs` lists runs", path)
	case rundir.Is(path): // The flag would continue it in place.
		return filepath.Join(path, rundir.CheckpointsFolder), nil
	}
	return path, nil
}

// formatPairs returns NAME=VALUE for each entry, sorted by name.
func formatPairs(values map[string]string) (pairs []string) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		pairs = append(pairs, name+"="+values[name])
	}
	return pairs
}
