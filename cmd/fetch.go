package cmd

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/internal/atomicfile"
	"mp/metrics"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// fetched is the result of `mp jobs fetch` as JSON.
type fetched struct {
	Job       string `json:"job"`
	Directory string `json:"directory"`
	Files     int    `json:"files"`
	Bytes     uint64 `json:"bytes"`
}

// newFetchCommand returns `mp jobs fetch`.
func newFetchCommand(e *cli.Env) *cobra.Command {
	var f cli.ClusterFlags
	out := ""
	c := &cobra.Command{
		Use:   "fetch ID --out DIR",
		Short: "Download a job's run directory",
		Long:  "Download a job's run directory from any coordinator, also while the job runs. Files that are up to date are skipped, and interrupted downloads resume.",
		Args:  cli.ExactArgs("ID"),
	}
	f.Add(c)
	c.Flags().StringVar(&out, "out", "", "output directory; default: runs/ followed by the run's name")
	c.RunE = func(c *cobra.Command, args []string) error {
		result, err := fetchRun(c.Context(), e, f, jobID(args[0]), out)
		if err != nil {
			return fmt.Errorf("fetch %s: %w", jobID(args[0]), err)
		}
		if e.JSON {
			return e.PrintJSON(result)
		}
		_, err = fmt.Fprintf(e.Stdout, "%d files, %.1f MiB in %s\n", result.Files, float64(result.Bytes)/(1<<20), result.Directory)
		return err
	}
	return c
}

func fetchRun(ctx context.Context, e *cli.Env, f cli.ClusterFlags, id, out string) (fetched, error) {
	leader, err := f.Client(ctx)
	if err != nil {
		return fetched{}, err
	}
	defer leader.Close()
	if out == "" {
		d, err := showJob(ctx, f, id)
		if err != nil {
			return fetched{}, err
		}
		out = filepath.Join("runs", d.Job.Directory)
	}
	var list *mppb.FileList
	err = f.Ask(ctx, func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		list, err = c.ListFiles(ctx, &mppb.JobName{Id: id})
		return err
	})
	if err != nil {
		return fetched{}, err
	}
	result := fetched{Job: id, Directory: out}
	for _, file := range list.Files {
		result.Files++
		result.Bytes += file.Size
	}
	bar := e.ByteProgress("fetch", int64(result.Bytes))
	defer bar.Finish()
	for _, file := range list.Files {
		if !filepath.IsLocal(filepath.FromSlash(file.Path)) {
			return fetched{}, fmt.Errorf("the coordinator listed the file %q, which is outside %s", file.Path, out)
		}
		// If a coordinator goes away, another one takes over; the timer only ends a copy from one that answers but sends no data.
		target := incoming{path: filepath.Join(out, filepath.FromSlash(file.Path)), want: file, bar: bar}
		if err := target.fetch(ctx, leader, f.Wait); err != nil {
			return fetched{}, fmt.Errorf("%s: %w", file.Path, err)
		}
	}
	return result, server.Assemble(out)
}

// incoming is a file on its way.
type incoming struct {
	path string
	want *mppb.FileState
	bar  *metrics.Progress
}

// partSuffix marks a file that has not arrived as a whole.
const partSuffix = ".part"

// fetch copies the file unless it is there, from where an earlier attempt broke off. Patience is how long it may make no
// headway.
func (i incoming) fetch(ctx context.Context, leader *client.Client, patience time.Duration) error {
	if sum, err := hashFile(i.path); err == nil && sum == i.want.Sha256 {
		i.bar.Add(int64(i.want.Size))
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(i.path), 0o755); err != nil {
		return err
	}
	f, err := os.OpenFile(i.path+partSuffix, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer f.Close()
	have, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	if uint64(have) > i.want.Size {
		have = 0
	}
	i.bar.Add(have)
	at := uint64(have)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(patience, func() { cancel(fmt.Errorf("no data received for %s", patience)) })
	defer timer.Stop()
	err = client.AskLeader(ctx, leader, func(ctx context.Context, c mppb.ClusterClient) error {
		return client.Fetch(ctx, c, &mppb.FileName{Job: i.want.Job, Path: i.want.Path, Offset: at}, client.Receiver{
			Begin: func(now *mppb.FileState) error {
				if now.Sha256 != i.want.Sha256 {
					return errors.New("the file changed during the download: run the command again")
				}
				return nil
			},
			Write: func(data []byte) error {
				n, err := f.WriteAt(data, int64(at))
				at += uint64(n)
				i.bar.Add(int64(n))
				timer.Reset(patience)
				return err
			},
		})
	})
	if err != nil {
		return err
	}
	return i.finish(f, at)
}

// finish gives a file that is whole its name.
func (i incoming) finish(f *os.File, size uint64) error {
	if err := f.Truncate(int64(size)); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	sum, err := hashFile(f.Name())
	if err != nil {
		return err
	}
	if sum != i.want.Sha256 {
		return errors.Join(fmt.Errorf("checksum mismatch: got SHA-256 %s, expected %s: run the command again", sum, i.want.Sha256), os.Remove(f.Name()))
	}
	return atomicfile.Rename(f.Name(), i.path)
}

// hashFile is the SHA-256 of a file in hexadecimal.
func hashFile(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	h := sha256.New()
	if _, err := io.Copy(h, f); err != nil {
		return "", err
	}
	return hex.EncodeToString(h.Sum(nil)), nil
}
