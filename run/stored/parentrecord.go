package stored

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/bounded"
	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
)

const (
	parentRecordVersion  = 1
	maxParentRecordBytes = 16 << 20
	maxAncestors         = 32 // in the branch of the parent, and in that of the teacher
)

// parentRecord is the file in which a run keeps its lineage, so that it does not depend on its parent's directory.
type parentRecord struct {
	Version       int        `json:"version"`
	Ancestors     []ancestor `json:"parents"`                  // nearest first
	TeacherSHA256 string     `json:"teacher_sha256,omitempty"` // as in the job
}

// EncodeParentRecord returns the file that a new run of the job stores at rundir.ParentRecordPath. It returns nil
// unless --resume, --init or --teacher names a readable run, or a checkpoint within one.
func EncodeParentRecord(spec job.Spec) ([]byte, error) {
	parents := traceAncestors(findRelation(spec), cmp.Or(spec.Resume, spec.Init))
	ancestors := slices.Concat(parents, traceAncestors(relationTeacher, spec.Teacher))
	if len(ancestors) == 0 {
		return nil, nil
	}
	return json.Marshal(parentRecord{Version: parentRecordVersion, Ancestors: ancestors, TeacherSHA256: spec.TeacherSHA256})
}

// traceAncestors returns the run that wrote the checkpoint at source, and its ancestors. It ignores errors, because
// training reports an unreadable checkpoint.
func traceAncestors(relation, source string) []ancestor {
	if source == "" {
		return nil
	}
	if intact, _, err := checkpoint.Latest(source); err == nil { // as the workers choose within a run
		source = intact
	}
	paths, err := checkpoint.Files(source)
	if err != nil || len(paths) < 2 {
		return nil
	}
	dir := fspath.Resolve(filepath.Dir(paths[0]))
	saved, err := checkpoint.ReadInputMeta(os.DirFS(dir), checkpoint.ManifestFile)
	if err != nil {
		return nil
	}

	if folder := filepath.Dir(dir); filepath.Base(folder) == rundir.CheckpointsFolder {
		runDir := filepath.Dir(folder)
		return readLineage(Source{Dir: runDir, Files: os.DirFS(runDir)}, relation, saved)
	}

	// A job that repeats or continues a run reads that run's inputs.
	i := strings.LastIndex(dir, "/"+rundir.InputsFolder+"/")
	if i <= 0 {
		return nil
	}
	branch := selectBranch(Read(Source{Dir: dir[:i]}).ancestors, findPath(relation))
	if len(branch) == 0 || branch[0].SHA256 != saved.Digest {
		return nil
	}
	branch[0].Relation = relation
	return branch
}

// readLineage describes a run as it was when it saved a checkpoint, followed by its own ancestors.
func readLineage(s Source, relation string, saved checkpoint.InputMeta) []ancestor {
	spec, err := run.SpecIn(s.Files)
	if err != nil {
		return nil
	}
	r := &Run{}
	starts := slices.DeleteFunc(r.readLogs(s), func(start *metrics.Start) bool {
		return start.Update >= saved.Step || readSeries(start.Job) > readSeries(saved.Job)
	})
	if len(starts) == 0 {
		return nil
	}
	r.setOptions(s, spec, starts)

	a := newAncestor(relation, saved, r.listStages()[0])
	a.Run = filepath.Base(cmp.Or(starts[0].Directory, s.Dir)) // a fetched copy may have any name
	isFinal := func(weights string) bool {
		header, err := checkpoint.ReadHeader(s.Files, weights)
		return err == nil && r.IsDone() && header.Meta.Step == saved.Step
	}
	switch {
	case !saved.IsResumable && isFinal(checkpoint.WeightsBest):
		a.Weights = checkpoint.WeightsBest
	case r.Spec.EarlyStop > 0 && isFinal(checkpoint.WeightsLast):
		a.Weights = checkpoint.WeightsLast
	}

	lineage := []ancestor{a}
	if len(r.ancestors) >= maxAncestors {
		a.Training.Options[weightsHash] = a.SHA256
		return lineage
	}
	for _, earlier := range r.ancestors {
		earlier.Path = a.Path + "." + earlier.Path
		lineage = append(lineage, earlier)
	}
	return lineage
}

// readSeries returns Spec.Series of an encoded job, or 0.
func readSeries(encoded json.RawMessage) int {
	var spec struct{ Series int }
	_ = json.Unmarshal(encoded, &spec) // listPhases skips an invalid job
	return spec.Series
}

// readParentRecord returns the zero value if the run has no record.
func readParentRecord(files fs.FS) (parentRecord, error) {
	entries, _ := fs.ReadDir(files, rundir.InputsFolder) // runs of earlier versions have none
	for _, entry := range entries {
		name := path.Join(rundir.InputsFolder, entry.Name())
		if !rundir.IsParentRecord(name) {
			continue
		}
		text, err := bounded.ReadFS(files, name, maxParentRecordBytes)
		if err != nil {
			return parentRecord{}, err
		}
		return parseParentRecord(name, text)
	}
	return parentRecord{}, nil
}

func parseParentRecord(name string, text []byte) (parentRecord, error) {
	var record parentRecord
	err := json.Unmarshal(text, &record)
	if record.Version > parentRecordVersion {
		return parentRecord{}, fmt.Errorf("%s has format version %d: upgrade mp", name, record.Version)
	}

	lacksOptions := slices.ContainsFunc(record.Ancestors, func(a ancestor) bool { return a.Training.Options == nil })
	hasValidLength := len(record.Ancestors) > 0 && len(record.Ancestors) <= 2*maxAncestors
	if err != nil || lacksOptions || !hasValidLength || rundir.ParentRecordPath(text) != name {
		return parentRecord{}, fmt.Errorf("%s is corrupt", name)
	}
	return record, nil
}
