package web

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"mp/internal/jobstate"
	"mp/internal/lists"
	"mp/internal/rundir"
	"mp/internal/shell"
	"mp/run"
	"mp/run/metrics"
	"mp/run/stored"
)

// runIndex lists and caches runs.
type runIndex struct {
	runDirs

	mu        sync.Mutex
	loaded    map[string]*cacheEntry
	summaries map[string]runSummary
}

// cacheEntry is a cached run with the time of its last use.
type cacheEntry struct {
	run  *loadedRun
	used time.Time
}

// runSummary is a row of the run list, with the log offsets that it reflects.
type runSummary struct {
	pos cursor
	run Run
}

// maxLoadedRuns is the number of runs whose full history is cached.
const maxLoadedRuns = 16

func newRunIndex(dirs runDirs) *runIndex {
	return &runIndex{runDirs: dirs, loaded: map[string]*cacheEntry{}, summaries: map[string]runSummary{}}
}

// loadRun returns the up-to-date loadedRun of a run, evicting the least recently used one if
// necessary.
func (s *runIndex) loadRun(name string, dir *os.Root) (*loadedRun, error) {
	s.mu.Lock()
	l := s.loaded[name]
	if l == nil {
		l = &cacheEntry{run: newLoadedRun(name)}
		s.loaded[name] = l
	}
	l.used = time.Now()

	if len(s.loaded) > maxLoadedRuns {
		oldest := name
		for k, v := range s.loaded {
			if v.used.Before(s.loaded[oldest].used) {
				oldest = k
			}
		}
		delete(s.loaded, oldest) // current readers keep their reference
	}
	s.mu.Unlock()
	return l.run, l.run.refresh(dir)
}

// list returns all runs, newest first. An unreadable run is listed with its error.
func (s *runIndex) list() ([]Run, error) {
	candidates, err := s.listCandidates()
	if err != nil {
		return nil, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	all := []Run{}
	seen := map[string]runSummary{}
	for _, c := range candidates {
		name := c.name
		b, isRun, err := s.updateSummary(name)
		if err != nil {
			b.run = Run{Name: name, Problems: []string{err.Error()}}
		}
		isUnreadableDir := err != nil && !c.isLink
		if isRun || isUnreadableDir {
			all = append(all, b.run)
			seen[name] = b
		}
	}

	s.summaries = seen
	slices.SortStableFunc(all, func(a, b Run) int { return startTime(b).Compare(startTime(a)) })
	return all, nil
}

// startTime returns the sort key of a run. A run that has not started counts as the newest.
func startTime(r Run) time.Time {
	if r.StartTime == nil {
		return time.Now()
	}
	return *r.StartTime
}

// updateSummary returns a run's cached summary with its new log lines applied, and reports whether the directory
// is a run. The caller stores the summary. s.mu must be held.
func (s *runIndex) updateSummary(name string) (runSummary, bool, error) {
	dir, err := s.open(name)
	if err != nil {
		return runSummary{}, false, err
	}
	defer dir.Close()

	b, ok := s.summaries[name]
	if !ok || b.run.StartTime == nil {
		b = runSummary{run: Run{Name: name}}
		for _, o := range parseSettings(nil, readJob(dir)) {
			switch o.Name {
			case "data":
				b.run.Dataset = o.Value
			case "name":
				b.run.jobName = cmp.Or(o.Value, b.run.jobName)
			case "model":
				b.run.Model = o.Value
				b.run.jobName = cmp.Or(b.run.jobName, o.Value)
			case "recipe":
				b.run.Recipe = o.Value
			}
		}
	}

	p, replaced, err := openRunLogs(dir, b.pos)
	if err == nil && replaced {
		b = runSummary{run: Run{Name: name, Dataset: b.run.Dataset, Model: b.run.Model, Recipe: b.run.Recipe, jobName: b.run.jobName}}
		p, _, err = openRunLogs(dir, b.pos)
	}
	if err != nil {
		return b, false, err
	}
	defer p.close()

	if err := b.read(p); err != nil {
		return b, false, fmt.Errorf("read run %s: %w", name, err)
	}
	b.run.Problems = logProblems(p, 0)
	return b, rundir.HasRecords(dir.FS()), nil
}

// read applies the new log lines. For speed, it decodes only the last step event and no worker
// events.
func (b *runSummary) read(p runLogs) error {
	for _, t := range []*logReader{p.events, p.metrics} {
		var last []byte
		for {
			line, err := t.Next()
			if err != nil {
				return err
			}
			if line == nil {
				break
			}
			switch metrics.LineKind(line) {
			case metrics.KindStep:
				last = append(last[:0], line...)
			case metrics.KindWorker, metrics.KindHistograms:
			default:
				b.applyLine(line)
			}
		}
		b.applyLine(last)
	}
	b.pos = p.cursor()
	return nil
}

func (b *runSummary) applyLine(line []byte) {
	var e metrics.Event
	if len(line) > 0 && json.Unmarshal(line, &e) == nil {
		b.run.apply(e)
	}
}

// clusterInfo is the cluster's information about a run.
type clusterInfo struct {
	job    Job
	known  bool   // the cluster has a job for the run
	detail Detail // the job's workers, ledger and checkpoints
	status string // "knows" the job, "forgot" it, "silent" if unreachable, or "none" without a cluster
	err    error
}

// queryCluster returns the cluster's information about a run.
func (s *Server) queryCluster(ctx context.Context, run string) clusterInfo {
	if s.cfg.Jobs == nil {
		return clusterInfo{status: "none"}
	}
	var c clusterInfo
	c.job, c.known, c.err = s.jobs.jobForRun(ctx, run)
	if !c.known {
		c.status = "forgot"
		if c.err != nil {
			c.status = "silent"
		}
		return c
	}

	var err error
	c.detail, err = s.jobs.jobDetail(ctx, c.job.ID)
	c.status = "knows"
	c.err = errors.Join(c.err, err)
	if c.err != nil {
		c.status = "silent"
	}
	return c
}

// runList is the response of /api/runs.
type runList struct {
	Runs         []Run  `json:"runs"`
	Jobs         []Job  `json:"jobs,omitempty"` // the cluster's unfinished jobs
	Version      string `json:"version"`
	Folder       string `json:"folder"`
	ClusterError string `json:"trouble,omitempty"` // why the cluster is unreachable
}

// listRuns returns all runs with their states according to the cluster, and its unfinished jobs.
func (s *Server) listRuns(ctx context.Context) (runList, error) {
	runs, err := s.runs.list()
	if err != nil {
		return runList{}, err
	}

	l := runList{Runs: runs, Version: s.cfg.Version, Folder: s.runs.parent}
	jobs, _ := s.jobs.listJobs(ctx) // the error is reported with the runs
	l.Jobs = slices.DeleteFunc(slices.Clone(jobs), func(j Job) bool { return jobstate.HasEnded(j.State) })

	for i := range l.Runs {
		j, known, err := s.jobs.jobForRun(ctx, l.Runs[i].Name)
		if err != nil {
			l.ClusterError = err.Error()
		}
		l.Runs[i].resolveState(j, known, s.runs.path(l.Runs[i].Name)) // combines the job's state with that in the logs
	}
	return l, nil
}

func (s *Server) serveRuns(w http.ResponseWriter, r *http.Request) {
	l, err := s.listRuns(r.Context())
	if err != nil {
		writeError(w, http.StatusInternalServerError, "%v", err)
		return
	}
	writeJSON(w, l)
}

// writeRunError responds with the error of opening or reading a run.
func writeRunError(w http.ResponseWriter, err error) {
	status := http.StatusInternalServerError
	if errors.Is(err, errNoRun) {
		status = http.StatusNotFound
	}
	writeError(w, status, "%v", err)
}

// serveRun responds with a run's Snapshot.
func (s *Server) serveRun(w http.ResponseWriter, r runRequest) {
	b, err := s.runs.loadRun(r.name, r.dir)
	if err != nil {
		writeRunError(w, err)
		return
	}

	path := s.runs.path(r.name)
	snapshot := b.snapshot(s.queryCluster(r.Context(), r.name), readJob(r.dir), path)
	snapshot.Tables = availableTables(r.dir)
	snapshot.Command = shell.Command("mp ui {}", path)
	snapshot.IsLocal = run.IsLocal(path)
	described := s.tableRuns.read(s.runs.runDirs, snapshot.Run)
	snapshot.Chosen = lists.Map(described.ListChosen(), func(o stored.Option) string { return o.Name })
	snapshot.Parents = described.Parents()
	if note := described.DescribeForeignBest(); note != "" {
		snapshot.Problems = append(slices.Clip(snapshot.Problems), "Note: "+note+".")
	}
	writeJSON(w, snapshot)
}

// serveSampleImage responds with a PNG file from a run's folder of sample images.
func (s *Server) serveSampleImage(w http.ResponseWriter, r runRequest) {
	file := r.PathValue("file")
	if filepath.Ext(file) != ".png" || !isPlainName(file) {
		writeError(w, http.StatusNotFound, "invalid image name %q", file)
		return
	}

	w.Header().Set("Content-Type", "image/png")
	if !r.serveFile(w, filepath.Join(rundir.SampleImagesFolder, file)) {
		writeError(w, http.StatusNotFound, "run %s has no image %s", r.name, file)
	}
}

// serveFile responds with a regular file of the run, and reports whether there is one.
func (r runRequest) serveFile(w http.ResponseWriter, name string) bool {
	f, err := r.dir.Open(name)
	if err != nil {
		return false
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return false
	}

	w.Header().Set("Cache-Control", "no-cache") // a resumed run may overwrite the file
	http.ServeContent(w, r.Request, "", info.ModTime(), f)
	return true
}
