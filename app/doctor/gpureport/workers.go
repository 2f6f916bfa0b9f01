package gpureport

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"mp/app/faultcluster"
	"mp/coordinator/server"
	"mp/internal/perm"
	"mp/run/job"
	"mp/worker"
)

const (
	clusterWorkers = 2
	// failAfter is generous, because a notebook's two cores run all processes.
	failAfter = 30 * time.Second
	// waitLimit exceeds the limit of every check, which ends a wait sooner.
	waitLimit = time.Hour
)

// sharesGPU reports whether both workers use the same GPU.
func (s *session) sharesGPU() bool { return !s.isCPU() && len(s.devices.Names) == 1 }

func (s *session) describeWorkers() string {
	if s.sharesGPU() {
		return "two workers on one GPU"
	}
	return "two workers"
}

// checkKill checks that two workers on the ring give the weights of one, although one is killed.
func (s *session) checkKill(ctx context.Context) (string, error) {
	reference, err := s.trainReference(ctx)
	if err != nil {
		return "", err
	}
	t, err := s.trainOnCluster(ctx, reference.spec, worker.AllReduceRing, killFirstWorker)
	if err != nil {
		return "", err
	}
	what := s.describeWorkers() + ", of which one was killed,"
	if err := errors.Join(t.checkSameResult(reference, what), t.checkNoFallback()); err != nil {
		return "", err
	}
	return what + " give the weights of one worker", nil
}

// killFirstWorker kills a worker after a third of the job, and waits until the other has continued alone.
func killFirstWorker(ctx context.Context, f *faultcluster.Cluster) error {
	const minUpdates = 3 // a worker captures its graph in the first two
	isDue := func() bool {
		j := f.JobStatus()
		return j.GetWorkers() == clusterWorkers && j.GetUpdate() >= max(minUpdates, j.GetUpdates()/3)
	}
	if err := waitFor(ctx, f, clusterWorkers, "steps of two workers", isDue); err != nil {
		return err
	}
	f.Workers[faultcluster.WorkerName(1)].Signal(syscall.SIGKILL)

	aloneSince := uint64(0) // an update; 0 while the job has both workers
	return waitFor(ctx, f, 1, "a step of the remaining worker", func() bool {
		j := f.JobStatus()
		if aloneSince == 0 && j.GetWorkers() == 1 {
			aloneSince = j.GetUpdate()
		}
		return aloneSince > 0 && j.GetUpdate() > aloneSince
	})
}

// trainOnCluster trains a job on two workers with the given --allreduce. It calls disturb, if not nil, once the job is submitted.
func (s *session) trainOnCluster(ctx context.Context, spec job.Spec, allReduce string, disturb func(context.Context, *faultcluster.Cluster) error) (training, error) {
	dir, err := perm.MkdirTemp(s.dir, "cluster-")
	if err != nil {
		return training{}, err
	}
	defer s.quoteLogs(dir, "*.log")
	config := faultcluster.Config{
		Program: s.Program, Environ: s.Environ, Dir: dir, Data: s.imagesDir(), Coordinators: 1, FailAfter: failAfter, NATS: server.NATSEmbedded,
	}
	if !s.isCPU() {
		config.GPUs = s.devices.Names
	}

	f, err := faultcluster.Start(ctx, config)
	if err != nil {
		return training{}, err
	}
	defer f.Close()

	if err := s.startWorkers(ctx, f, allReduce); err != nil {
		return training{}, err
	}
	if err := f.Submit(ctx, spec); err != nil {
		return training{}, err
	}

	survivors := clusterWorkers
	if disturb != nil {
		survivors--
		if err := disturb(ctx, f); err != nil {
			return training{}, err
		}
	}
	return finishJob(ctx, f, survivors)
}

// startWorkers waits until both workers have joined, because one alone could finish the job first.
func (s *session) startWorkers(ctx context.Context, f *faultcluster.Cluster, allReduce string) error {
	for number := 1; number <= clusterWorkers; number++ {
		args := []string{"--allreduce", allReduce, "--await-nccl"} // the job may be shorter than NCCL's initialization
		var environ []string
		if s.sharesGPU() {
			args = append(args, "--shares-gpu")
			// NCCL refuses two ranks on one GPU, unless it takes them for different hosts.
			environ = []string{fmt.Sprint("NCCL_HOSTID=worker-", number)}
		}
		if _, err := f.StartWorkerWithEnv(number, environ, args...); err != nil {
			return err
		}
	}
	return f.WaitUntilWorkersJoin(ctx)
}

// finishJob waits for the job's result, and for its events, which arrive separately.
func finishJob(ctx context.Context, f *faultcluster.Cluster, survivors int) (training, error) {
	var log runLog
	var logErr error
	hasEnded := func() bool {
		if f.JobStatus().GetOutcome() == nil {
			return false
		}
		log, logErr = readRunLog(f.RunDirectory(f.Nodes[0]))
		return logErr != nil || log.isComplete
	}
	if err := waitFor(ctx, f, survivors, "the job's result", hasEnded); err != nil {
		return training{}, err
	}
	outcome := f.JobStatus().GetOutcome()
	return training{sha256: outcome.GetSha256(), optimizerSHA256: outcome.GetOptimizerSha256(), runLog: log}, logErr
}

// waitFor is Cluster.WaitFor, but fails as soon as fewer workers than survivors are running.
func waitFor(ctx context.Context, f *faultcluster.Cluster, survivors int, what string, isReached func() bool) error {
	hasLostWorker := func() bool { return len(f.RunningWorkers()) < survivors }
	err := f.WaitFor(ctx, waitLimit, what, func() bool { return isReached() || hasLostWorker() })
	if hasLostWorker() {
		return f.DescribeExits()
	}
	return err
}
