package launch

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"

	"mp/internal/fspath"
	"mp/internal/job"
	"mp/internal/run"
)

// ReadPodJobFiles merges and validates job files for `mp submit` in a Kubernetes pod, which has
// only the merged file and the dataset's volume.
func ReadPodJobFiles(paths []string) (merged []byte, err error) {
	contents := make([][]byte, len(paths))
	for i, path := range paths {
		if contents[i], err = run.ReadJobFile(path); err != nil {
			return nil, err
		}
	}
	if merged, err = job.MergeFiles(paths, contents); err != nil {
		return nil, err
	}
	return merged, checkPodJob(paths, merged)
}

func checkPodJob(paths []string, content []byte) error {
	path := strings.Join(paths, ", ")
	s, err := job.Resolve(job.File(path, content))
	if err != nil {
		return err
	}
	if s.ClassWeightsFile() != "" {
		return fmt.Errorf("%w: job file %s: class-weights %s: the cluster cannot read local files: "+
			"write the weights inline, in quotes: '{\"beach\": 1.5, \"forest\": 1}'", job.ErrConfig, path, s.ClassWeights)
	}
	// WorkersDataset stands for the dataset of the job's first worker.
	namesDataset := s.Data != "" && s.Data != WorkersDataset
	if namesDataset && !strings.HasPrefix(filepath.Clean(s.Data)+"/", "/data/") {
		return fmt.Errorf("%w: job file %s: data %s: the cluster cannot read local files: "+
			"remove `data:` to train on --data, or write /data/NAME", job.ErrConfig, path, s.Data)
	}
	methodFile, function := s.MethodFile()
	if function != "" {
		return fmt.Errorf("%w: job file %s: training-method %s: the cluster has no Python: "+
			"write a file with mp_trainer.export_method, or run `mp submit` instead of --job", job.ErrConfig, path, s.TrainingMethod)
	}
	files := []string{s.Init, s.Resume, methodFile, s.Teacher}
	if job.IsExported(s.Model) {
		files = append(files, s.Model)
	}
	for _, file := range files {
		if file != "" && !filepath.IsAbs(file) {
			return fmt.Errorf("%w: job file %s: %s: the cluster cannot read local files or URLs: "+
				"put it in the dataset's volume and write /data/NAME, or run `mp submit` instead of --job", job.ErrConfig, path, file)
		}
	}
	isOnVolume := job.IsExported(s.Model) && !fspath.Exists(s.Model) || methodFile != ""
	if isOnVolume || job.IsHubModel(s.Model) || s.Pretrained != "" { // only the pod reads the model
		// Placeholders for the dataset and the model's graph let Validate check the other options.
		s.Data, s.Graph = WorkersDataset, "{}"
		return s.Validate()
	}
	if s, err = Resolve(context.Background(), Host{}, Request{Data: WorkersDataset, JobFiles: paths}); err != nil {
		return fmt.Errorf("job file %s: %w", path, err)
	}
	text, err := json.Marshal(s)
	if len(text) > MaxJobBytes && (s.Graph == "" || s.Init+s.Resume == "") { // otherwise the graph is read from the checkpoint
		return fmt.Errorf("%w: job file %s: the job has %d bytes, and the limit is %d: shorten class-weights, or use a smaller exported model",
			job.ErrConfig, path, len(text), MaxJobBytes)
	}
	return err
}
