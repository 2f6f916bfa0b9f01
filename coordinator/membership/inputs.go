package membership

import (
	"fmt"
	"slices"

	"mp/internal/quantity"
)

// MissingInputs returns the job's input files, those that its options refer to, that no coordinator
// has yet.
func (j *Job) MissingInputs() []FileState {
	return slices.DeleteFunc(slices.Clone(j.Inputs), func(f FileState) bool {
		i, ok := j.findFile(f.Path)
		return ok && j.Files[i].SHA256 == f.SHA256
	})
}

// uploadWaitText returns the message that explains why a job with missing input files is waiting.
func uploadWaitText(missing []FileState) string {
	text := fmt.Sprintf("waiting for the upload of %s (%d bytes)", missing[0].Path, missing[0].Size)
	if n := len(missing) - 1; n > 0 {
		text += fmt.Sprintf(" and %s", quantity.Count(n, "more file"))
	}
	return text + ": rerun the same `mp submit` command to resume the upload"
}

// checkInputs validates the input files of a submitted job.
func checkInputs(inputs []FileState) error {
	if len(inputs) > maxInputs {
		return fmt.Errorf("%d input files; the limit is %d: %w", len(inputs), maxInputs, ErrJob)
	}
	for i, f := range inputs {
		if err := checkPath(f.Path); err != nil {
			return err
		}
		switch {
		case f.SHA256 == "" || truncate(f.SHA256, maxName) != f.SHA256 || len(f.Nodes) > 0:
			return fmt.Errorf("file %q without SHA-256: %w", f.Path, ErrJob)
		case slices.ContainsFunc(inputs[:i], func(o FileState) bool { return o.Path == f.Path }):
			return fmt.Errorf("duplicate file %q: %w", f.Path, ErrJob)
		}
	}
	return nil
}
