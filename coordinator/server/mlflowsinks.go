package server

import (
	"path/filepath"

	"mp/protocol/mppb"
	"mp/run/metrics"
	"mp/run/metrics/mlflow"
)

// trackedSink is a job's MLflow sink, which is in runSinks.tracked while it is open.
type trackedSink struct {
	*mlflow.Sink
	unregister func()
}

func (s trackedSink) Close() error {
	defer s.unregister()
	return s.Sink.Close()
}

// openMLflow returns a sink that first sends the events of the run in dir that the server lacks.
func (r *runSinks) openMLflow(job, run, dir string) (trackedSink, error) {
	s, err := mlflow.New(mlflow.Config{
		URL: r.track.URL, Experiment: r.track.Experiment, Auth: r.track.Auth, Warn: r.track.Warn, Run: run, Logger: r.log,
		FinalStatus: func() string { return r.mlflowStatus(job) },
	}, (&metrics.Tail{Dir: dir}).Events())
	if err != nil {
		return trackedSink{}, err
	}
	r.tracked.Store(job, s)
	return trackedSink{s, func() { r.tracked.CompareAndDelete(job, s) }}, nil
}

// finishMLflow sends the last metrics and the status of a job that is about to be done. It reports
// whether nothing remains to be sent.
func (r *runSinks) finishMLflow(j *mppb.Job) bool {
	if r.track.URL == "" {
		return true
	}
	if s, ok := r.tracked.Load(j.Id); ok {
		return s.(*mlflow.Sink).Finish()
	}
	s, err := r.openMLflow(j.Id, j.Directory, filepath.Join(r.runs, j.Directory)) // an idle sink was closed
	if err != nil {
		return false
	}
	defer s.Close()
	return s.Finish()
}
