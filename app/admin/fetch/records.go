package fetch

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
)

// Records downloads what package stored reads of a job's run: no tensors, and only an outline of the logs.
// o.Out must be a temporary directory.
func Records(ctx context.Context, o Options) error {
	leader, err := o.Cluster.Client(ctx)
	if err != nil {
		return err
	}
	defer leader.Close()
	return download{o, leader}.fetchRecords(ctx)
}

func (d download) fetchRecords(ctx context.Context) error {
	list, err := d.listFiles(ctx)
	if err != nil {
		return err
	}

	kinds := []rundir.Kind{rundir.Description, rundir.Log, rundir.ResultRecord, rundir.Manifest, rundir.Pointer}
	for _, file := range list.Files {
		name := file.Path
		if strings.HasPrefix(name, rundir.LogParts+"/") {
			name = path.Base(name)
		}
		if !slices.Contains(kinds, rundir.KindOf(name)) && !rundir.DescribesParent(name) {
			continue
		}
		if err := d.fetchTemporary(ctx, name); err != nil {
			return &fileError{file, err}
		}
	}
	return nil
}

// fetchTemporary downloads a small file without making it durable.
func (d download) fetchTemporary(ctx context.Context, name string) error {
	to := filepath.Join(d.Out, filepath.FromSlash(name))
	if err := os.MkdirAll(filepath.Dir(to), perm.Dir); err != nil {
		return err
	}

	ctx, cancel := transfer.WithIdleTimeout(client.WithOutline(ctx), d.Cluster.Wait)
	defer cancel()
	return client.CallLeader(ctx, d.leader, func(ctx context.Context, c mppb.ClusterClient) error {
		file, err := os.Create(to)
		if err != nil {
			return err
		}
		defer file.Close()

		sum := sha256.New()
		want := ""
		err = client.Fetch(ctx, c, &mppb.FileName{Job: d.Job, Path: name}, client.Receiver{
			Start: func(f *mppb.FileState) error {
				want = f.Sha256
				return nil
			},
			Write: func(data []byte) error {
				_, err := io.MultiWriter(file, sum).Write(data)
				return err
			},
		})
		if err == nil && fmt.Sprintf("%x", sum.Sum(nil)) != want {
			return transfer.ErrChecksum
		}
		return err
	})
}

// UploadResults adds the results of the run in dir to its job on the cluster. job may be empty: the
// directory names it. UploadResults does nothing for a run that was not fetched from this cluster.
func UploadResults(ctx context.Context, cluster client.Target, job, dir string) error {
	info, err := checkpoint.ReadRunInfo(dir)
	if err != nil || info.UID == "" {
		return err
	}
	if job == "" {
		job = info.Job
	}

	leader, err := cluster.Client(ctx)
	if err != nil {
		return err
	}
	defer leader.Close()

	isSameRun := false
	err = cluster.Ask(ctx, func(ctx context.Context, c mppb.ClusterClient) error {
		detail, err := c.Show(ctx, &mppb.JobName{Id: job})
		if status.Code(err) == codes.NotFound {
			return nil
		}
		isSameRun = err == nil && detail.Job.Uid == info.UID
		return err
	})
	if !isSameRun {
		return err
	}
	return RunRecords{Job: job, Dir: dir}.uploadAll(ctx, leader)
}

func (r RunRecords) uploadAll(ctx context.Context, leader *client.Client) error {
	paths, err := rundir.List(os.DirFS(r.Dir))
	if err != nil {
		return err
	}
	for _, p := range paths {
		if !rundir.KindOf(p).IsResult() {
			continue
		}
		if err := uploadRecord(ctx, leader, &mppb.FileName{Job: r.Job, Path: p}, r.Dir); err != nil {
			return fmt.Errorf("upload the results to %s: %w", r.Job, client.TranslateError(err))
		}
	}
	return nil
}

// uploadRecord skips a damaged record, which the table reports, so that it does not block the others.
func uploadRecord(ctx context.Context, leader *client.Client, name *mppb.FileName, dir string) error {
	file, err := os.Open(filepath.Join(dir, name.Path))
	if err != nil {
		return err
	}
	defer file.Close()
	if _, sum, err := transfer.Sum(ctx, file); err != nil || sum != rundir.ResultSHA256(name.Path) {
		return err
	}
	_, err = leader.Upload(ctx, name, file)
	return err
}
