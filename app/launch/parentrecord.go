package launch

import (
	"os"
	"path/filepath"

	"mp/internal/atomicfile"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/run/stored"
)

// writeParentRecord records in the new run in dir from which runs it descends, if any.
func (p Plan) writeParentRecord(dir string) error {
	content, err := stored.EncodeParentRecord(p.Spec)
	if err != nil || content == nil {
		return err
	}

	path := filepath.Join(dir, rundir.ParentRecordPath(content))
	if err := os.MkdirAll(filepath.Dir(path), perm.Dir); err != nil {
		return err
	}
	return atomicfile.Write(path, content, perm.File)
}
