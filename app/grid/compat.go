package grid

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mp/app/eval/adversarial"
	"mp/coordinator/membership"
	"mp/coordinator/server"
	"mp/internal/transfer"
	"mp/protocol/trust"
	"mp/run"
	"mp/run/job"
	"mp/run/result"
)

// hashAsB4f0a12 returns the request under which that release recorded the attack: a hash of its flags and of the files
// that they name.
func (a attack) hashAsB4f0a12(ctx context.Context) (string, error) {
	h := sha256.New()
	for _, name := range a.listIdentifyingFlags() {
		fmt.Fprintf(h, "%q=%q\n", name, a.flags[name])
		for word := range strings.SplitSeq(a.flags[name], ",") {
			path := findNamedFile(word)
			if path == "" || isOutputFlag(name) {
				continue
			}
			_, sum, err := transfer.SumFile(ctx, path)
			if err != nil {
				return "", err
			}
			fmt.Fprintln(h, sum)
		}
	}
	return fmt.Sprintf("%.8x", h.Sum(nil)), nil
}

// findNamedFile returns the file in a value of the form [ATTACK+]FILE[:FUNCTION], or "" if there is none.
func findNamedFile(value string) string {
	whole, _ := job.MethodOptions{TrainingMethod: value}.MethodFile()
	_, afterAttack, _ := strings.Cut(whole, "+")
	for _, path := range []string{whole, afterAttack} {
		// A file that happens to be called pgd or 100 is not meant.
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && strings.ContainsAny(path, "./") {
			return path
		}
	}
	return ""
}

// hasRecordOfB4f0a12 reports whether that release has recorded the attack on the same inputs.
func (a attack) hasRecordOfB4f0a12(results result.Store, inputs adversarial.Inputs) bool {
	hasOtherInputs := func(r result.Record) bool { return r.Request == a.releasedID && !inputs.MatchesRows(r) }
	return results.HasRequest(a.releasedID) && !slices.ContainsFunc(results.Records, hasOtherInputs)
}

// deriveReleasedName is deriveGridName of the releases up to a38c6559, which could give two files one name.
func deriveReleasedName(file string) string {
	stem := sanitize(strings.TrimSuffix(file, filepath.Ext(file)))
	return cmp.Or(sanitize(stem[:min(len(stem), maxGridName)]), "grid")
}

func (g *Grid) mayHaveRun(name string) bool {
	grid := result.ParseGridRun(name).Grid
	return grid == g.name || grid == g.releasedName
}

// adoptReleasedName keeps the name that a release gave the grid if one of its cells has a run under it, which
// would otherwise be trained again. The cells must have their IDs.
func (g *Grid) adoptReleasedName() error {
	if g.releasedName == g.name {
		return nil
	}
	jobs, err := g.listJobs()
	hasRun := func(c *cell) bool {
		wanted := result.GridRun{Grid: g.releasedName, ID: c.id}
		return slices.ContainsFunc(jobs, func(j job.Spec) bool { return result.ParseGridRun(j.Name) == wanted })
	}
	if slices.ContainsFunc(g.cells, hasRun) {
		g.name = g.releasedName
	}
	return err
}

// listLocalJobs returns the options of the grid's readable runs.
func (g *Grid) listLocalJobs() (jobs []job.Spec, _ error) {
	for _, found := range run.List(g.request.Local.Runs) {
		if !g.mayHaveRun(found.Name) {
			continue
		}
		if stored, err := run.Spec(found.Dir); err == nil {
			jobs = append(jobs, stored)
		}
	}
	return jobs, nil
}

// listClusterJobs returns the options of the grid's jobs. It runs during planning, before s is connected.
func (s submission) listClusterJobs(ctx context.Context) (jobs []job.Spec, err error) {
	target := s.Submit.Cluster
	identity, err := target.Identity(ctx, trust.Client, trust.Viewer)
	if err != nil {
		return nil, err
	}
	leader, err := target.ClientOf(identity)
	if err != nil {
		return nil, err
	}
	defer leader.Close()

	all, err := target.Jobs(ctx, leader)
	if err != nil {
		return nil, fmt.Errorf("list jobs: %w", err)
	}
	for _, j := range all {
		if spec := server.NewJobInfo(j).Parsed; strings.HasPrefix(j.Key, membership.GridKeyPrefix) && s.grid.mayHaveRun(spec.Name) {
			jobs = append(jobs, spec)
		}
	}
	return jobs, nil
}
