package run

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"mp/internal/bounded"
	"mp/internal/rundir"
	"mp/run/job"
)

// Spec returns the job of a run of any version. Its errors match job.ErrConfig.
func Spec(dir string) (job.Spec, error) {
	path := filepath.Join(dir, rundir.JobFile)
	content, err := ReadJobFile(path)
	if err != nil {
		return job.Spec{}, err
	}
	return job.Resolve(job.RunFile(path, content))
}

// SpecIn is Spec for the files of a run.
func SpecIn(dir fs.FS) (job.Spec, error) {
	content, err := readJobFile(dir)
	if err != nil {
		return job.Spec{}, err
	}
	return job.Resolve(job.RunFile(rundir.JobFile, content))
}

// JobYAML returns a run's job file for display, migrated as by Spec. It returns a partial or invalid file unchanged,
// since defaults would stand in for unknown values. Pass the FS of an os.Root to keep links from leaving the run.
func JobYAML(dir fs.FS) ([]byte, error) {
	content, err := readJobFile(dir)
	if err != nil || !job.IsRunFile(content) {
		return content, err
	}
	spec, err := job.Resolve(job.RunFile(rundir.JobFile, content))
	if err != nil {
		return content, nil
	}
	return spec.YAML()
}

func readJobFile(dir fs.FS) ([]byte, error) {
	return bounded.ReadFS(dir, rundir.JobFile, bounded.MaxYAMLBytes)
}

// ReadJobFile returns the content of a job file. A run's own has about 1 kB, or up to 64 kB with
// class weights.
func ReadJobFile(path string) ([]byte, error) {
	content, err := bounded.ReadFile(path, bounded.MaxYAMLBytes)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%w: job file %s not found: --job takes the path of a YAML file", job.ErrConfig, path)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: read job file: %w", job.ErrConfig, err)
	}
	return content, nil
}
