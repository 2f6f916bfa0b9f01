package launch

import (
	"cmp"
	"slices"
	"sync"

	"mp/run"
	"mp/run/job"
)

// jobFile is a parsed job file.
type jobFile struct {
	path      string
	content   []byte
	layer     job.Layer
	keys      []string
	isRunFile bool // see job.IsRunFile
}

// readJobFiles returns the parsed JobFiles.
func (r Request) readJobFiles() (files []jobFile, err error) {
	parsed := cmp.Or(r.ParsedFiles, &sync.Map{})
	for _, path := range r.JobFiles {
		file, isParsed := parsed.Load(path)
		if !isParsed {
			content, err := run.ReadJobFile(path)
			if err != nil {
				return nil, err
			}
			file, _ = parsed.LoadOrStore(path, jobFile{
				path: path, content: content, layer: job.CommonOptions(path, content),
				keys: job.ListFileKeys(content), isRunFile: job.IsRunFile(content),
			})
		}
		files = append(files, file.(jobFile))
	}
	return files, nil
}

func (r resolver) hasRunFile() bool {
	return slices.ContainsFunc(r.jobFiles, func(f jobFile) bool { return f.isRunFile })
}
