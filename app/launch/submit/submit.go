// Package submit sends a launch.Plan to a cluster: it creates the job, checks a repeated submission
// against the existing job, and uploads the dataset and the initial checkpoint. Start reading at Run.
package submit

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"

	"mp/app/launch"
	"mp/coordinator/server"
	"mp/data/pack"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/run/metrics"
)

// Config configures a submission.
type Config struct {
	Host    launch.Host
	Cluster client.Target // addresses and credentials; its timeout Wait also limits the time without progress in an upload

	Key        string // idempotency key; empty always creates a job
	UploadData bool   // if false, only the extra data is uploaded
	Progress   func(title string, bytes int64) *metrics.Progress
	Datasets   DatasetCache // may be nil
}

// DatasetCache lets plans with the same open packs verify and hash them once.
type DatasetCache map[*pack.Pack][]inputFile

// Result describes a submitted job.
type Result struct {
	Job  server.JobInfo
	Spec job.Spec // as submitted; with a key, as the coordinator has it
	Open []string // the options that the coordinator chooses
}

// submission is a plan as it is sent to the coordinator.
type submission struct {
	Config
	plan    launch.Plan
	spec    job.Spec // with the paths that its inputs have in the run directory
	open    []string // plan.Open, and "shards" if the coordinator chooses them too
	request *mppb.SubmitRequest

	checkpoint, dataset []inputFile
}

// Run submits a cluster plan, and returns when its files are uploaded.
func Run(ctx context.Context, c Config, plan launch.Plan) (Result, error) {
	s, err := newSubmission(ctx, c, plan)
	if err != nil {
		return Result{}, err
	}
	created, err := s.send(ctx)
	if err != nil {
		return Result{}, err
	}

	result := Result{Job: server.NewJobInfo(created), Spec: s.spec, Open: s.open}
	if c.Key != "" {
		if err := s.checkSameJob(ctx, created); err != nil {
			return Result{}, err
		}
		result.Spec = result.Job.Parsed // the stored job's options; an earlier version may have resolved other defaults
	}

	// With a key, the job may be an earlier one that expects other files.
	expected := slices.DeleteFunc(slices.Concat(s.checkpoint, s.dataset), func(f inputFile) bool {
		return !slices.ContainsFunc(created.Files, func(known *mppb.FileState) bool { return known.Path == f.remote.Path })
	})
	if len(expected) == 0 || !client.IsActive(created.State) {
		return result, nil
	}
	if err := s.upload(ctx, created.Id, expected); err != nil {
		return Result{}, err
	}
	result.Job, err = s.fetchJob(ctx, created.Id)
	return result, err
}

// newSubmission hashes the plan's files and builds its request.
func newSubmission(ctx context.Context, c Config, plan launch.Plan) (s *submission, err error) {
	s = &submission{Config: c, plan: plan, spec: plan.Spec, open: plan.Open}
	if s.checkpoint, err = collectCheckpointFiles(ctx, &s.spec); err != nil {
		return nil, err
	}
	teacher, err := collectTeacherFiles(ctx, &s.spec)
	if err != nil {
		return nil, err
	}
	s.checkpoint = append(s.checkpoint, teacher...)
	if s.dataset, err = s.collectDatasetFiles(ctx); err != nil {
		return nil, err
	}

	cluster := plan.Request.Cluster
	openShards := plan.Explicit.Shards == 0
	if openShards {
		s.open = append([]string{"shards"}, s.open...)
	}
	hashes := launch.DatasetHashes(plan.DataID)
	for _, f := range s.checkpoint {
		hashes = append(hashes, f.remote.Sha256)
	}

	best, err := s.collectBestFiles(ctx) // not in the fingerprint, which must match that of earlier versions
	if err != nil {
		return nil, err
	}
	parent, err := s.collectParentRecord() // likewise
	if err != nil {
		return nil, err
	}
	s.checkpoint = slices.Concat(s.checkpoint, best, parent)

	// The fingerprint is a hash of the job's options, its packs (DataID) and its initial
	// checkpoint.
	s.request = &mppb.SubmitRequest{
		MinWorkers:   uint32(cluster.MinWorkers),
		MaxWorkers:   uint32(cluster.MaxWorkers),
		Priority:     cluster.Priority,
		MixedDevices: cluster.MixedDevices,
		OpenShards:   openShards,
		Open:         plan.Open,
		Explicit:     plan.ExplicitNames,
		Key:          c.Key,
		Data:         plan.DataID,
		Fingerprint:  s.spec.Fingerprint(s.open, hashes),
	}
	if c.Key == "" { // a random key makes retries after a lost reply idempotent
		// Continue reuses an identical job that still waits for its files, so that an upload
		// resumes.
		s.request.Key = rand.Text()
		s.request.Continue = true
	}
	if s.request.Spec, err = json.Marshal(s.spec); err != nil {
		return nil, fmt.Errorf("write job as JSON: %w", err)
	}
	return s, nil
}

// send creates the job, or finds the one with the same idempotency key, and returns it. The request
// announces the files of the checkpoint and the dataset.
func (s *submission) send(ctx context.Context) (created *mppb.Job, err error) {
	for _, f := range slices.Concat(s.checkpoint, s.dataset) {
		s.request.Files = append(s.request.Files, f.remote)
	}

	err = s.Cluster.Ask(ctx, func(ctx context.Context, c mppb.ClusterClient) (err error) {
		created, err = c.Submit(ctx, s.request)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("submit job: %w", err)
	}
	return created, nil
}

// fetchJob returns the job's current state from the leader.
func (s *submission) fetchJob(ctx context.Context, id string) (server.JobInfo, error) {
	var reply *mppb.JobDetail
	err := s.Cluster.Ask(ctx, func(ctx context.Context, c mppb.ClusterClient) (err error) {
		reply, err = c.Show(ctx, &mppb.JobName{Id: id})
		return err
	})
	if err != nil {
		return server.JobInfo{}, fmt.Errorf("show %s: %w", id, err)
	}
	return server.NewJobDetail(reply).Job, nil
}
