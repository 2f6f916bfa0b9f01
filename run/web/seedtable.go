package web

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"

	"mp/internal/rundir"
	"mp/internal/table"
	"mp/run/experiment"
)

// seedTable is the response of /api/table.
type seedTable struct {
	Layout table.Layout        `json:"layout"`
	Curves []experiment.Curves `json:"curves"`
}

// serveSeedTable responds with the table of `mp runs table`: for the page, or in the requested format.
func (s *Server) serveSeedTable(w http.ResponseWriter, r *http.Request) {
	list, err := s.listRuns(r.Context())
	if err != nil {
		writeRunError(w, err)
		return
	}
	query := r.URL.Query()
	selected, err := selectRuns(list.Runs, query["run"])
	if err != nil {
		writeRunError(w, err)
		return
	}
	attacks := strings.Fields(strings.ReplaceAll(query.Get("attack"), ",", " "))
	t, err := experiment.NewTable(s.tableRuns.read(s.runs.runDirs, selected), experiment.Config{Weights: query.Get("weights"), Attacks: attacks})
	text := ""
	if err == nil && query.Has("format") {
		text, err = t.Encode(query.Get("format"))
	}
	switch {
	case err != nil:
		writeError(w, http.StatusBadRequest, "%v", err)
	case query.Has("format"):
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("Cache-Control", "no-store")
		_, _ = io.WriteString(w, text) // fails only if the client has disconnected
	default:
		writeJSON(w, seedTable{Layout: t.Layout(), Curves: t.Curves()})
	}
}

// selectRuns returns the runs that match any selector, or all if there is none.
func selectRuns(all []Run, selectors []string) ([]Run, error) {
	isSelected := map[string]bool{}
	for _, selector := range selectors {
		matches := experiment.Match(selector, all, func(r Run) []string { return []string{r.Name, r.jobName} })
		if len(matches) == 0 {
			return nil, fmt.Errorf("%w: %s", errNoRun, selector)
		}
		for _, r := range matches {
			isSelected[r.Name] = true
		}
	}
	return slices.DeleteFunc(all, func(r Run) bool { return len(selectors) > 0 && !isSelected[r.Name] }), nil
}

// tableRunCache keeps the finished runs of the latest table, which its page requests repeatedly.
type tableRunCache struct {
	mu   sync.Mutex                 // held while reading, so that concurrent requests share the work
	runs map[string]*experiment.Run // by stampRun
}

func (c *tableRunCache) read(dirs runDirs, listed []Run) (runs []*experiment.Run) {
	c.mu.Lock()
	defer c.mu.Unlock()
	kept := map[string]*experiment.Run{}
	for _, r := range listed {
		dir, err := dirs.open(r.Name)
		if err != nil {
			runs = append(runs, experiment.NewUnreadableRun(r.Name, err))
			continue
		}
		stamp := stampRun(dir, r)
		run := c.runs[stamp]
		if run == nil {
			source := experiment.Source{Name: r.Name, Dir: dirs.path(r.Name), Files: dir.FS()}
			if r.Job != "" {
				source.State, source.Reason = r.State, r.Reason
			}
			run = experiment.ReadRun(source)
		}
		dir.Close()
		if runs = append(runs, run); run.IsDone() {
			kept[stamp] = run
		}
	}
	c.runs = kept
	return runs
}

// stampRun returns a string that changes when a run is resumed or attacked.
func stampRun(dir *os.Root, r Run) string {
	stamp := fmt.Appendf(nil, "%s/%s", r.Name, r.State)
	for _, name := range append(rundir.LogFiles(), ".", rundir.JobFile, rundir.CheckpointsFolder, rundir.ResultsFolder, rundir.AttacksFolder, rundir.ReportFolder) {
		if info, err := dir.Stat(name); err == nil {
			stamp = fmt.Appendf(stamp, " %s %d %d", name, info.Size(), info.ModTime().UnixNano())
		}
	}
	return string(stamp)
}
