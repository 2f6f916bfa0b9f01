package jobs

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"sync"

	"mp/cmd/cli"
	"mp/coordinator/membership"
	"mp/coordinator/server"
	"mp/internal/badinput"
	"mp/internal/lists"
	"mp/protocol/mppb"
)

var jobIDPattern = regexp.MustCompile(`^(?:job-)?(\d+)$`)

// jobFinder turns a command's argument into a job's ID.
type jobFinder struct {
	env     *cli.Env
	cluster cli.ClusterFlags
	// mustBeUnique refuses a name of several jobs, for actions that cannot be undone.
	mustBeUnique bool
}

// find accepts an ID, its number, a run directory's name, or a --name, which selects the newest job.
func (f jobFinder) find(ctx context.Context, arg string) (id string, err error) {
	ids, err := f.findAll(ctx, []string{arg}, nil)
	if err != nil {
		return "", err
	}
	return ids[0], nil
}

// findAll is find for several arguments. With isWanted, the name of a grid stands for those of its jobs.
func (f jobFinder) findAll(ctx context.Context, args []string, isWanted func(*mppb.Job) bool) (ids []string, err error) {
	listJobs := sync.OnceValues(func() ([]*mppb.Job, error) {
		leader, err := f.cluster.Client(ctx)
		if err != nil {
			return nil, err
		}
		defer leader.Close()
		return f.cluster.Jobs(ctx, leader)
	})
	for _, arg := range args {
		if parts := jobIDPattern.FindStringSubmatch(arg); parts != nil {
			ids = append(ids, "job-"+parts[1])
			continue
		}
		all, err := listJobs()
		if err != nil {
			return nil, fmt.Errorf("find job %s: %w", arg, err)
		}
		named, err := f.selectByName(all, arg, isWanted)
		if err != nil {
			return nil, err
		}
		ids = append(ids, named...)
	}
	return lists.Map(lists.GroupBy(ids, func(id string) string { return id }), func(same []string) string { return same[0] }), nil
}

func (f jobFinder) selectByName(all []*mppb.Job, name string, isWanted func(*mppb.Job) bool) ([]string, error) {
	var named, ofGrid []string // oldest first
	isGrid := false
	for _, j := range all {
		if name != "" && (j.Directory == name || server.NewJobInfo(j).Parsed.Name == name) {
			named = append(named, j.Id)
		}
		if isWanted != nil && strings.HasPrefix(j.Key, membership.GridKeyPrefix+name+"/") {
			isGrid = true
			if isWanted(j) {
				ofGrid = append(ofGrid, j.Id)
			}
		}
	}

	switch {
	case isGrid && len(named) > 0:
		return nil, badinput.New(fmt.Sprintf("%q names both a grid and %s: pass IDs", name, strings.Join(named, ", ")))
	case isGrid && len(ofGrid) == 0:
		return nil, cli.RemedyError{Err: badinput.New(fmt.Sprintf("no job of the grid %s is in a state to which this command applies; `mp jobs` lists them", name))}
	case isGrid:
		return ofGrid, nil
	case len(named) == 0:
		return nil, badinput.New(fmt.Sprintf("no job has the ID or name %q; `mp jobs` lists jobs", name))
	case len(named) > 1 && f.mustBeUnique:
		return nil, badinput.New(fmt.Sprintf("%d jobs have the name %q: pass one of %s", len(named), name, strings.Join(named, ", ")))
	}
	newest := named[len(named)-1]
	f.env.ReportChoice("job", name, newest, len(named))
	return []string{newest}, nil
}
