// Package backup writes a snapshot of a running cluster to a tar file, and restores a coordinator's directories from it.
package backup

import (
	"archive/tar"
	"context"
	"fmt"
	"io"
	"strings"

	"google.golang.org/grpc"

	"mp/coordinator/runfiles"
	"mp/coordinator/server"
	"mp/internal/outputs"
	"mp/internal/perm"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
)

// Options select the cluster and the file of a backup.
type Options struct {
	Cluster    client.Target // the coordinators' addresses, the credentials (Trust) and a timeout (Wait)
	File       string
	DataDir    string // a local coordinator's directory, which provides the cluster secret if Cluster has no token
	WithSecret bool   // store the cluster secret in the backup
	Finished   bool   // also include the runs of ended jobs that are copied
}

// Result describes a backup file.
type Result struct {
	File   string `json:"file"`
	Bytes  int64  `json:"bytes"`
	Files  int    `json:"files"`
	Secret bool   `json:"secret"` // the file contains the cluster secret

	MissingPacks []string `json:"missing_packs,omitempty"` // jobs whose dataset is not in the backup
	Omitted      []string `json:"omitted,omitempty"`       // unreadable files of finished jobs, one entry for each job
	Uncopied     int      `json:"uncopied,omitempty"`      // number of omitted runs, if the cluster makes no copies
}

// Create writes a snapshot of a running cluster to a file, atomically and with mode 0600.
func Create(ctx context.Context, o Options) (Result, error) {
	if err := outputs.Check(ctx, "file name", o.File, outputs.Kind{Name: "a backup", Matches: isBackup}); err != nil {
		return Result{}, err
	}
	secret, err := o.resolveSecret()
	if err != nil {
		return Result{}, err
	}

	leader, err := o.Cluster.ClientAs(ctx, trust.Coordinator)
	if err != nil {
		return Result{}, err
	}
	defer leader.Close()

	f, err := outputs.Create(o.File, perm.PrivateFile)
	if err != nil {
		return Result{}, fmt.Errorf("write the backup: %w", err)
	}
	defer f.Cleanup()

	ctx, cancel := transfer.WithIdleTimeout(ctx, o.Cluster.Wait)
	defer cancel()
	r := Result{File: o.File, Secret: secret != ""}
	out := &countingWriter{to: f}
	// Do calls the function again after a lost connection or a leader change.
	err = leader.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		if out.bytes > 0 { // every attempt starts over
			if err := rewind(f, o.File); err != nil {
				return err
			}
			out.bytes = 0
		}

		stream, err := mppb.NewClusterClient(conn).Backup(ctx, &mppb.BackupRequest{Finished: o.Finished})
		if err != nil {
			return err
		}
		r.Omitted = nil
		r.Files, err = writeArchive(out, secret, func() (*mppb.FilePart, error) {
			defer transfer.ReportProgress(ctx)
			chunk, err := stream.Recv()
			if chunk.GetFile().GetPath() == runfiles.BackupMetadataFile { // this file fits in one chunk
				meta := runfiles.ParseBackupMetadata(chunk.Data)
				r.MissingPacks = meta.MissingPacks
				r.Uncopied = meta.Uncopied
			}
			if chunk.GetFile().GetPath() == runfiles.BackupOmissions { // so does this one
				r.Omitted = strings.Split(strings.TrimSpace(string(chunk.Data)), "\n")
			}
			return chunk, err
		})
		return err
	})
	if err != nil {
		return Result{}, fmt.Errorf("back up: %w", server.ExplainPendingSecret(client.TranslateError(err), o.DataDir, o.Cluster.Trust.Token))
	}

	r.Bytes = out.bytes
	if err := f.Commit(); err != nil {
		return Result{}, fmt.Errorf("write the backup: %w", err)
	}
	return r, nil
}

// isBackup reports whether c is a tar file with the metadata of a backup.
func isBackup(c outputs.Content) bool {
	archive := tar.NewReader(c.SectionReader)
	for {
		header, err := archive.Next()
		if err != nil {
			return false
		}
		if header.Name == runfiles.BackupMetadataFile {
			return true
		}
	}
}

// rewind empties the output f, which was created for path.
func rewind(f *outputs.File, path string) error {
	if outputs.IsStream(path) {
		return fmt.Errorf("the connection was lost, and %s has received an incomplete backup: run the command again", path)
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return f.Truncate(0)
}

type countingWriter struct {
	to    io.Writer
	bytes int64
}

func (w *countingWriter) Write(p []byte) (int, error) {
	n, err := w.to.Write(p)
	w.bytes += int64(n)
	return n, err
}

// resolveSecret completes the cluster's credentials from DataDir. It returns the secret to store, which is empty without WithSecret.
func (o *Options) resolveSecret() (secret string, err error) {
	secret = o.Cluster.Trust.ClusterSecret()
	if o.Cluster.Trust.Token == "" {
		if secret, err = server.ReadSecretIfExists(o.DataDir); err != nil {
			return "", err
		}
		o.Cluster.Trust.Token = secret
	}

	switch {
	case !o.WithSecret:
		return "", nil
	case secret == "":
		return "", fmt.Errorf("%w: --with-secret: cluster secret not found: "+
			"pass it with --token, or set --data-dir to a coordinator's directory", job.ErrConfig)
	}
	return secret, nil
}
