package membership

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
)

// Adopt is the raft command that replaces a job's checkpoints with newer ones that the leader found
// in its run directory, as after the restore of an older backup.
type Adopt struct {
	Job         string             `json:"job"`
	Node        string             `json:"node"` // the coordinator that has the files
	Files       []FileState        `json:"files"`
	Checkpoints []StoredCheckpoint `json:"checkpoints"`

	// The settings with which the checkpoints were computed. They apply to a job that had not
	// started at the time of the backup.
	Shards  uint32                     `json:"shards,omitempty"`
	Options map[string]json.RawMessage `json:"options,omitempty"` // values of the automatic options
	Data    Dataset                    `json:"data,omitzero"`
	Binding Binding                    `json:"binding,omitzero"` // the arithmetic and libraries of its workers
}

// applyAdopt replaces a job's checkpoints and their files with those in c. A job that has not
// started also takes the settings in c. It fails below identityLevel, the level that introduced the
// command.
func (a *applier) applyAdopt(c *Adopt) Result {
	j := a.Job(c.Job)
	switch {
	case j == nil:
		return failf("adopt checkpoints of job %q: %w", truncate(c.Job, maxName), ErrUnknown)
	case a.Level < identityLevel || j.State.Ended():
		return failf("adopt checkpoints of %s: %w", j.ID, ErrState)
	case len(c.Checkpoints) == 0 || len(c.Files) > maxFiles/2 || c.Shards > maxShards:
		return failf("adopt %d checkpoints of %s with %d files: %w", len(c.Checkpoints), j.ID, len(c.Files), ErrCommand)
	}
	for _, f := range c.Files {
		if err := checkPath(f.Path); err != nil {
			return Result{Err: err}
		}
	}

	if j.Started == 0 {
		if err := j.resolveAutoOptions(&Start{Shards: c.Shards, Options: c.Options}); err != nil {
			return Result{Err: fmt.Errorf("adopt checkpoints: %w: %w", ErrJob, err)}
		}
		j.Data = cmp.Or(j.Data, c.Data)
		j.Binding = c.Binding.restrictTo(j)
	}
	var changes string
	if a.Level >= reshardLevel && json.Unmarshal(c.Options[ShardChangesOption], &changes) == nil {
		_ = j.recordShardChanges(changes) // the backup may already have them
	}

	replaced := map[string]bool{}
	for _, saved := range j.Checkpoints {
		for _, path := range saved.Files {
			replaced[path] = true
		}
	}
	for _, f := range c.Files {
		replaced[f.Path] = true
	}
	j.Files = slices.DeleteFunc(j.Files, func(f FileState) bool { return replaced[f.Path] })
	for _, f := range c.Files {
		f.Nodes = []string{c.Node}
		j.Files = append(j.Files, f)
	}
	slices.SortFunc(j.Files, func(x, y FileState) int { return cmp.Compare(x.Path, y.Path) })
	j.Checkpoints = slices.SortedFunc(slices.Values(c.Checkpoints), a.compareCheckpoints)

	update := j.checkpointUpdate()
	text := fmt.Sprintf("%s continues from update %d: its run directory or copy has newer checkpoints than the restored state", j.ID, update)
	a.emit(Event{Topic: TopicCheckpoint, Job: j.ID, Update: update, Text: text})
	return Result{Job: j.ID, Events: a.events}
}
