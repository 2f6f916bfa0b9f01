package fetch

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"mp/coordinator/files"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
)

// lostFiles are the listed files of which the cluster has no intact copy.
type lostFiles []*fileError

// affects reports whether a file of the named checkpoint is lost.
func (lost lostFiles) affects(name string) bool {
	return slices.ContainsFunc(lost, func(e *fileError) bool { return files.CheckpointOf(e.file.Path) == name })
}

// salvage makes the run in dir resume from its newest complete checkpoint. It always returns an error, which
// names the lost files.
func (lost lostFiles) salvage(dir string, oldestFirst []*mppb.Checkpoint) error {
	failure := &incompleteError{lost: lost, outcome: "the other files were fetched to " + dir}
	for _, c := range slices.Backward(oldestFirst) {
		if c.Best || lost.affects(c.Name) {
			continue
		}
		if err := checkpoint.SetLatest(filepath.Join(dir, rundir.CheckpointsFolder), c.Name); err != nil {
			return errors.Join(failure, err)
		}
		failure.outcome += ", whose latest intact checkpoint is " + c.Name
		break
	}
	return failure
}

// incompleteError reports a run that was fetched without its lost files.
type incompleteError struct {
	lost    lostFiles
	outcome string
}

func (e *incompleteError) Error() string {
	var text strings.Builder
	for _, file := range e.lost {
		fmt.Fprintln(&text, file.err)
	}
	return text.String() + e.outcome
}

// Unwrap lets Run start over if the job has replaced the file meanwhile.
func (e *incompleteError) Unwrap() error { return e.lost[0] }
