package cmd

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/checkpoint"
	"mp/cmd/cli"
	"mp/coordinator"
	"mp/coordinator/server"
	"mp/internal/atomicfile"
	"mp/job"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// backupOptions is what `mp coordinator backup` is asked for.
type backupOptions struct {
	cluster    cli.ClusterFlags
	dataDir    string
	withSecret bool
}

// newBackupCommand returns `mp coordinator backup`.
func newBackupCommand(e *cli.Env) *cobra.Command {
	var o backupOptions
	c := &cobra.Command{
		Use:   "backup FILE",
		Short: "Back up a cluster's state while it runs",
		Long: "backup writes one file atomically: a consistent snapshot of jobs, ledgers, events and quarantines, and the checkpoints of jobs\n" +
			"that have not ended. It includes the cluster's secret only with --with-secret; without it, all other processes must join the\n" +
			"restored cluster again. Files of ended jobs (in --runs) and metrics (in --runs and NATS) are not included. Only you can read\n" +
			"FILE (mode 0600).",
		Example: "  mp coordinator backup mp.backup --coordinator 10.0.0.1:7070\n  mp coordinator backup mp.backup --with-secret --data-dir /var/lib/mp",
		Args:    cli.ExactArgs("FILE"),
	}
	o.cluster.Add(c)
	f := c.Flags()
	f.StringVar(&o.dataDir, "data-dir", coordinator.DefaultConfig().DataDir, "a coordinator's folder on this machine, from which the cluster's secret is read when --token is not given")
	f.BoolVar(&o.withSecret, "with-secret", false, "include the cluster's secret: anyone who has the file can then join the cluster in any role")
	c.RunE = func(c *cobra.Command, args []string) error { return backUp(c.Context(), e, o, args[0]) }
	return c
}

// backedUp is what `mp coordinator backup --json` prints.
type backedUp struct {
	File   string `json:"file"`
	Bytes  int64  `json:"bytes"`
	Files  int    `json:"files"`
	Secret bool   `json:"secret"`
}

func backUp(ctx context.Context, e *cli.Env, o backupOptions, to string) (err error) {
	secret := o.cluster.Trust.Shared()
	if o.cluster.Trust.Token == "" {
		secret, err = server.ReadSecret(filepath.Join(o.dataDir, server.SecretFile))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		o.cluster.Trust.Token = secret
	}
	if o.withSecret && secret == "" {
		return fmt.Errorf("%w: --with-secret, but no secret is known here: give it with --token, or the --data-dir of a coordinator that has it", job.ErrConfig)
	}
	if !o.withSecret {
		secret = ""
	}
	leader, err := o.cluster.ClientAs(ctx, trust.Coordinator)
	if err != nil {
		return err
	}
	defer leader.Close()
	f, err := atomicfile.New(to, 0o600)
	if err != nil {
		return fmt.Errorf("write the backup: %w", err)
	}
	defer f.Cleanup()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	quiet := time.AfterFunc(o.cluster.Wait, func() { cancel(context.DeadlineExceeded) })
	defer quiet.Stop()
	b := backedUp{File: to, Secret: secret != ""}
	err = leader.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		if _, err := f.Seek(0, io.SeekStart); err != nil {
			return err
		}
		if err := f.Truncate(0); err != nil {
			return err
		}
		stream, err := mppb.NewClusterClient(conn).Backup(ctx, &mppb.BackupRequest{})
		if err != nil {
			return err
		}
		b.Files, err = archiveParts(f, secret, func() (*mppb.FilePart, error) {
			part, err := stream.Recv()
			quiet.Reset(o.cluster.Wait)
			return part, err
		})
		return err
	})
	if err != nil {
		return fmt.Errorf("back up: %w", client.Translate(err))
	}
	if b.Bytes, err = f.Seek(0, io.SeekCurrent); err != nil {
		return err
	}
	if err := f.CloseAtomicallyReplace(); err != nil {
		return fmt.Errorf("write the backup: %w", err)
	}
	if e.JSON {
		return e.PrintJSON(b)
	}
	with := "the cluster's secret is not in it"
	if b.Secret {
		with = "the cluster's secret is in it"
	}
	_, err = fmt.Fprintf(e.Stdout, "%s: %s bytes, %d files; %s\n", to, cli.Thousands(b.Bytes), b.Files, with)
	return err
}

// archiveParts writes a backup's file from what a coordinator sends, and the sums of all that is in it to its end.
func archiveParts(to io.Writer, secret string, recv func() (*mppb.FilePart, error)) (files int, err error) {
	archive := tar.NewWriter(to)
	var sums strings.Builder
	entry := func(name string, size int64) error {
		return archive.WriteHeader(&tar.Header{Name: name, Size: size, Mode: 0o600, ModTime: time.Now()})
	}
	whole := func(name, content string) error {
		if err := entry(name, int64(len(content))); err != nil {
			return err
		}
		_, err := io.WriteString(archive, content)
		return err
	}
	if secret != "" {
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256([]byte(secret)), coordinator.BackupSecret)
		if err := whole(coordinator.BackupSecret, secret); err != nil {
			return 0, err
		}
	}
	again := func(name string) error {
		return status.Errorf(codes.Unavailable, "%s was damaged or cut short on its way", name)
	}
	var file *mppb.FileState
	var sum hash.Hash
	left := uint64(0)
	finish := func() error {
		if file == nil {
			return nil
		}
		if left != 0 || hex.EncodeToString(sum.Sum(nil)) != file.Sha256 {
			return again(file.Path)
		}
		files++
		fmt.Fprintf(&sums, "%s  %s\n", file.Sha256, file.Path)
		return nil
	}
	for {
		part, err := recv()
		if err == io.EOF {
			break
		}
		if err != nil {
			return 0, err
		}
		if part.File != nil {
			if err := finish(); err != nil {
				return 0, err
			}
			file, sum, left = part.File, sha256.New(), part.File.Size
			if err := entry(file.Path, int64(file.Size)); err != nil {
				return 0, err
			}
		}
		if file == nil || uint64(len(part.Data)) > left || client.Checksum(part.Data) != part.Crc32C {
			return 0, again(file.GetPath())
		}
		left -= uint64(len(part.Data))
		sum.Write(part.Data)
		if _, err := archive.Write(part.Data); err != nil {
			return 0, err
		}
	}
	if err := finish(); err != nil {
		return 0, err
	}
	if err := whole(coordinator.BackupSums, sums.String()); err != nil {
		return 0, err
	}
	return files, archive.Close()
}

// newRestoreCommand returns `mp coordinator restore`.
func newRestoreCommand(e *cli.Env) *cobra.Command {
	var dataDir, runs, peers string
	d := coordinator.DefaultConfig()
	c := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore a coordinator's folders from a backup",
		Long: "restore checks a backup and creates the folders of a coordinator that has lost its --data-dir. Then start the coordinator as\n" +
			"before: jobs continue from the state of surviving workers or from the checkpoints in the backup, with the same results bit for\n" +
			"bit. With several coordinators, restore every one from the same file before you start any, and do not start what is left of the\n" +
			"old cluster. Jobs submitted after the backup are lost.",
		Example: "  mp coordinator restore mp.backup --data-dir /var/lib/mp --runs runs\n  mp coordinator restore mp.backup --peers a=10.0.0.1:7070,b=10.0.0.2:7070,c=10.0.0.3:7070",
		Args:    cli.ExactArgs("FILE"),
	}
	f := c.Flags()
	f.SortFlags = false
	f.StringVar(&dataDir, "data-dir", d.DataDir, "the coordinator's --data-dir; it must not contain a raft log")
	f.StringVar(&runs, "runs", d.RunsDir, "the coordinator's --runs; files that are already there stay")
	f.StringVar(&peers, "peers", "", "the coordinators' --peers, if they have changed: ID=HOST:PORT, separated by commas; empty: unchanged")
	c.RunE = func(_ *cobra.Command, args []string) error {
		list, err := parsePeers(peers)
		if err != nil {
			return err
		}
		config := coordinator.RestoreConfig{DataDir: filepath.Join(dataDir, checkpoint.RaftFolder), RunsDir: runs}
		for _, p := range list {
			config.Nodes = append(config.Nodes, p.ID)
		}
		return restoreBackup(e, args[0], dataDir, config)
	}
	return c
}

// restoredFrom is what `mp coordinator restore --json` prints.
type restoredFrom struct {
	DataDir      string   `json:"data_dir"`
	Jobs         int      `json:"jobs"` // that go on
	Files        int      `json:"files"`
	Secret       bool     `json:"secret"`
	Coordinators []string `json:"coordinators"`
}

func restoreBackup(e *cli.Env, file, dataDir string, config coordinator.RestoreConfig) error {
	f, err := os.Open(file)
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	defer f.Close()
	out, err := coordinator.Restore(config, f)
	if err != nil {
		return fmt.Errorf("restore %s: %w", file, err)
	}
	secret := filepath.Join(dataDir, server.SecretFile)
	if out.Secret != "" && !cli.Exists(secret) {
		if err := server.WriteSecret(secret, out.Secret); err != nil {
			return err
		}
	}
	slices.Sort(out.Nodes)
	if e.JSON {
		return e.PrintJSON(restoredFrom{dataDir, out.Jobs, out.Files, out.Secret != "", out.Nodes})
	}
	_, err = fmt.Fprintf(e.Stdout, "%s is ready: %d jobs go on, their %d files are in %s\nNext: restore every one of %s from this file, then start them as before\n",
		dataDir, out.Jobs, out.Files, config.RunsDir, strings.Join(out.Nodes, ", "))
	return err
}
