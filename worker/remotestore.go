package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/checkpoint"
	"mp/job"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// remoteStore is the library of a worker of a cluster: the coordinators'. What it writes goes through a scratch folder.
type remoteStore struct {
	client  *client.Client
	scratch string
	pass    func(key string) string // see session.passOf
	local   bool                    // jobs may name files of this machine
}

func (d remoteStore) folder(v *mppb.View) string { return filepath.Join(d.scratch, "made", jobKey(v)) }

// keep brings the files to the coordinators, the manifest last, then the pointer, and removes what lies here. What they
// have already, from a worker that began before, is not sent again; where they have the whole checkpoint, written by a
// worker that has gone meanwhile, that one stands: its name says that its state is the same.
func (d remoteStore) keep(ctx context.Context, k kept) error {
	defer os.RemoveAll(k.path) // also after an error: the next attempt writes it again
	name := k.name
	entries, err := os.ReadDir(k.path)
	if err != nil {
		return fmt.Errorf("upload checkpoint %s: %w", name, err)
	}
	files := make([]string, 0, len(entries))
	for _, e := range entries {
		if e.Name() != checkpoint.ManifestFile {
			files = append(files, e.Name())
		}
	}
	ctx = client.WithPass(ctx, d.pass(jobKey(k.view)))
	known := marksOf(k.path)
	for _, f := range append(files, checkpoint.ManifestFile) {
		err := d.put(ctx, &mppb.FileState{Job: k.view.Job, Path: path.Join(checkpoint.CheckpointsFolder, name, f), Size: known[f].Size, Sha256: known[f].SHA256}, filepath.Join(k.path, f))
		if status.Code(err) == codes.AlreadyExists {
			break
		}
		if err != nil {
			return err
		}
	}
	pointer := checkpoint.LatestFile
	if k.best {
		pointer = checkpoint.BestFile
	}
	local := k.path + "." + pointer
	if err := os.WriteFile(local, []byte(name+"\n"), 0o644); err != nil {
		return fmt.Errorf("write pointer: %w", err)
	}
	defer os.Remove(local)
	return d.put(ctx, &mppb.FileState{Job: k.view.Job, Path: path.Join(checkpoint.CheckpointsFolder, pointer)}, local)
}

// put brings one file. Its size and SHA-256 are computed where what does not say them.
func (d remoteStore) put(ctx context.Context, what *mppb.FileState, local string) error {
	f, err := os.Open(local)
	if err != nil {
		return fmt.Errorf("upload %s: %w", what.Path, err)
	}
	defer f.Close()
	if what.Sha256 == "" {
		_, err = d.client.Upload(ctx, &mppb.FileName{Job: what.Job, Path: what.Path}, f)
	} else {
		_, err = d.client.UploadKnown(ctx, what, f)
	}
	return err
}

// mark is what a manifest says of a file.
type mark struct {
	Size   uint64 `json:"size"`
	SHA256 string `json:"sha256"`
}

// marksOf are the marks of a checkpoint's files, which its writer has just computed; none where they cannot be read.
func marksOf(dir string) map[string]mark {
	text, err := os.ReadFile(filepath.Join(dir, checkpoint.ManifestFile))
	if err != nil {
		return nil
	}
	files, _ := parseMarks(text)
	return files
}

func parseMarks(manifest []byte) (map[string]mark, error) {
	var m struct {
		Files map[string]mark `json:"files"`
	}
	err := json.Unmarshal(manifest, &m)
	return m.Files, err
}

// fetch brings a checkpoint from the coordinators here.
func (d remoteStore) fetch(ctx context.Context, v *mppb.View, name string) (string, error) {
	dir, err := d.fetchFolder(ctx, v.Job, path.Join(checkpoint.CheckpointsFolder, name))
	if err != nil {
		return "", err
	}
	if uid := checkpoint.JobUIDOf(dir); uid != "" && v.JobUid != "" && uid != v.JobUid && !d.local { // the jobs of one mp train share checkpoints
		return "", fmt.Errorf("checkpoint %s was written by the job with the unique ID %s, not by %s (%s)", name, uid, v.Job, v.JobUid)
	}
	return dir, nil
}

// input fetches a file that came with the job or, where it is the manifest of a checkpoint, that.
func (d remoteStore) input(ctx context.Context, v *mppb.View, name string) (string, error) {
	switch {
	case !strings.HasPrefix(name, checkpoint.InputsFolder+"/"):
		if d.local {
			return name, nil
		}
		return "", fmt.Errorf("the job names %s, which was not uploaded with it: submit it again with mp submit of this version, which uploads the file: %w", name, job.ErrConfig)
	case path.Base(name) == checkpoint.ManifestFile:
		return d.fetchFolder(ctx, v.Job, path.Dir(name))
	}
	to, err := d.room(v.Job, path.Dir(name))
	if err != nil {
		return "", err
	}
	to = filepath.Join(to, path.Base(name))
	_, err = d.client.Download(ctx, &mppb.FileName{Job: v.Job, Path: name}, to)
	return to, err
}

// room makes a folder for what is fetched. What was fetched before has been read.
func (d remoteStore) room(job, folder string) (string, error) {
	all := filepath.Join(d.scratch, "fetched")
	to := filepath.Join(all, job, filepath.FromSlash(folder))
	if err := errors.Join(os.RemoveAll(all), os.MkdirAll(to, 0o755)); err != nil {
		return "", fmt.Errorf("make room for %s of %s: %w", folder, job, err)
	}
	return to, nil
}

// fetchFolder fetches a checkpoint.
func (d remoteStore) fetchFolder(ctx context.Context, job, folder string) (string, error) {
	name := path.Base(folder)
	to, err := d.room(job, folder)
	if err != nil {
		return "", err
	}
	get := func(file string) error {
		_, err := d.client.Download(ctx, &mppb.FileName{Job: job, Path: path.Join(folder, file)}, filepath.Join(to, file))
		return err
	}
	if err := get(checkpoint.ManifestFile); err != nil {
		return "", err
	}
	text, err := os.ReadFile(filepath.Join(to, checkpoint.ManifestFile))
	if err != nil {
		return "", fmt.Errorf("fetch checkpoint %s: %w", name, err)
	}
	files, err := parseMarks(text)
	if err != nil {
		return "", fmt.Errorf("fetch checkpoint %s: its manifest: %w", name, err)
	}
	for file := range files {
		if !filepath.IsLocal(file) || filepath.Base(file) != file {
			return "", fmt.Errorf("fetch checkpoint %s: its manifest names %q", name, file)
		}
		if err := get(file); err != nil {
			return "", err
		}
	}
	return to, nil
}
