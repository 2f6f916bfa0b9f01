package membership

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// checkPath returns an error unless p is a clean relative path that stays inside a run directory.
func checkPath(p string) error {
	// truncate changes a path that is too long or is not valid UTF-8.
	invalid := p == "" || strings.ContainsAny(p, "\\\x00") || truncate(p, 2*maxName) != p
	for part := range strings.SplitSeq(p, "/") {
		invalid = invalid || slices.Contains([]string{"", ".", ".."}, part)
	}
	if invalid {
		return fmt.Errorf("invalid file %q: expected a slash-separated path inside the run, without dot components: %w",
			truncate(p, maxName), ErrCommand)
	}
	return nil
}

// findFile returns the index of path in j.Files, or its insertion point, and whether it is present.
func (j *Job) findFile(path string) (int, bool) {
	return slices.BinarySearchFunc(j.Files, path, func(f FileState, path string) int { return cmp.Compare(f.Path, path) })
}

// applyFile records that the coordinator c.Node has a copy of a job's file, and updates the wait
// reason of a queued job that awaits its upload. Without c.Node, it removes the file and the
// checkpoints that need it.
func (a *applier) applyFile(c *File) Result {
	if archived := a.findArchived(c.Job); archived != nil && a.Level >= deliveryLevel {
		return a.addArchivedResult(archived, c)
	}
	j := a.Job(c.Job)
	if j == nil {
		return failf("file of job %q: %w", truncate(c.Job, maxName), ErrUnknown)
	}
	if err := checkPath(c.File.Path); err != nil {
		return Result{Err: err}
	}

	i, ok := j.findFile(c.File.Path)
	if c.Node == "" {
		if !ok {
			return failf("remove file %q of %s: %w", c.File.Path, j.ID, ErrUnknown)
		}
		j.Files = slices.Delete(j.Files, i, i+1)
		j.Checkpoints = slices.DeleteFunc(j.Checkpoints, func(s StoredCheckpoint) bool { return slices.Contains(s.Files, c.File.Path) })
		return Result{}
	}

	node := truncate(c.Node, maxName)
	sha := truncate(c.File.SHA256, maxName)
	missingBefore := len(j.MissingInputs())
	switch {
	case sha == "":
		return failf("file %q of %s without SHA-256: %w", c.File.Path, j.ID, ErrCommand)
	case !ok && len(j.Files) >= maxFiles:
		return failf("%s already has the maximum of %d files: %w", j.ID, len(j.Files), ErrState)
	case !ok:
		j.Files = slices.Insert(j.Files, i, FileState{Path: c.File.Path, Size: c.File.Size, SHA256: sha, Nodes: []string{node}})
		a.enqueueIfEnded(j, a.listTargetsOfFile(c.File.Path)...)
	case j.Files[i].SHA256 != sha || j.Files[i].Size != c.File.Size:
		j.Files[i].Size = c.File.Size
		j.Files[i].SHA256 = sha
		j.Files[i].Nodes = []string{node}
		a.enqueueIfEnded(j, a.listTargetsOfFile(c.File.Path)...)
	default:
		f := &j.Files[i]
		if n, has := slices.BinarySearch(f.Nodes, node); !has && len(f.Nodes) < maxNodes {
			f.Nodes = slices.Insert(slices.Clone(f.Nodes), n, node)
		}
	}

	if missing := j.MissingInputs(); len(missing) < missingBefore && j.State == JobQueued {
		if len(missing) > 0 {
			a.setReason(j, WaitUpload, uploadWaitText(missing))
		} else {
			a.setReason(j, "", "submitted, all files uploaded")
		}
	}
	return Result{}
}

// applyCheckpoint records a checkpoint and prunes old ones. Result.Dropped lists the files that can
// be deleted.
func (a *applier) applyCheckpoint(c *Checkpoint) Result {
	j := a.Job(c.Job)
	validName := c.Name != "" && truncate(c.Name, maxName) == c.Name
	switch {
	case j == nil:
		return failf("checkpoint of job %q: %w", truncate(c.Job, maxName), ErrUnknown)
	case !validName || len(c.Files) == 0 || len(c.Files) > maxFiles/4:
		return failf("checkpoint %q of %s with %d files: %w", truncate(c.Name, maxName), j.ID, len(c.Files), ErrCommand)
	case j.Updates() != 0 && c.Update > j.Updates():
		return failf("checkpoint %s of %s after %d of %d updates: %w", c.Name, j.ID, c.Update, j.Updates(), ErrCommand)
	}
	for _, f := range c.Files {
		if _, ok := j.findFile(f); !ok {
			return failf("checkpoint %s of %s: no coordinator has its file %q: %w", c.Name, j.ID, truncate(f, maxName), ErrUnknown)
		}
	}

	j.Checkpoints = slices.DeleteFunc(j.Checkpoints, func(s StoredCheckpoint) bool { return s.Name == c.Name })
	j.Checkpoints = append(j.Checkpoints, StoredCheckpoint{Name: c.Name, Update: c.Update, Time: a.time, Best: c.Best, Files: slices.Clone(c.Files)})
	slices.SortFunc(j.Checkpoints, a.compareCheckpoints)
	dropped := j.pruneCheckpoints()
	j.pruneFormerMembers(c.Update)
	a.emit(Event{
		Topic: TopicCheckpoint, Job: j.ID, Update: c.Update, View: a.LatestView(j.ID).Number,
		Text: fmt.Sprintf("checkpoint %s saved", c.Name),
	})
	return Result{Events: a.events, Dropped: dropped}
}

// compareCheckpoints orders checkpoints from oldest to newest. At the same update, one that was
// saved before the epoch's validation ("-unvalidated") is the older.
func (a *applier) compareCheckpoints(x, y StoredCheckpoint) int {
	validated := func(s StoredCheckpoint) int { // below identityLevel only the names count
		return boolToInt(a.Level < identityLevel || !strings.Contains(s.Name, "-unvalidated"))
	}
	return cmp.Or(cmp.Compare(x.Update, y.Update), cmp.Compare(validated(x), validated(y)), cmp.Compare(x.Name, y.Name))
}

// pruneCheckpoints keeps the newest Plan.Keep (--keep-checkpoints) regular checkpoints and the
// newest checkpoint of a best epoch. It removes the files that only the other checkpoints used, and
// returns their paths.
func (j *Job) pruneCheckpoints() []string {
	var dropped []string
	regular := uint32(0)
	seenBest := false
	for i := len(j.Checkpoints) - 1; i >= 0; i-- {
		c := j.Checkpoints[i]
		var keep bool
		if c.Best {
			keep = !seenBest
			seenBest = true
		} else {
			keep = regular < j.Plan.Keep
			regular++
		}
		if !keep {
			dropped = append(dropped, c.Files...)
			j.Checkpoints = slices.Delete(j.Checkpoints, i, i+1)
		}
	}

	for _, c := range j.Checkpoints {
		dropped = slices.DeleteFunc(dropped, func(f string) bool { return slices.Contains(c.Files, f) })
	}
	slices.Sort(dropped)
	dropped = slices.Compact(dropped)
	j.Files = slices.DeleteFunc(j.Files, func(f FileState) bool {
		_, drop := slices.BinarySearch(dropped, f.Path)
		return drop
	})
	return dropped
}
