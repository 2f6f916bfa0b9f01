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

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/worker/train"
)

// Names on the coordinators use the job's name. Upload directories and credentials use jobKey: the
// job's unique ID, or its name if it has none.

// Subdirectories of the scratch directory. They are deleted at every start, so they have names that no user's
// folder has.
const (
	uploadsDir   = ".mp-uploads"
	downloadsDir = ".mp-downloads"
)

// remoteStore is the checkpointStore of a worker in a cluster. The coordinators store the files, which pass through the
// worker's scratch directory.
type remoteStore struct {
	client     *client.Client
	scratch    string
	credential func(key string) string // returns the proof that this worker took part in a job, by jobKey
	localPaths bool                    // jobs may name files on this machine
	downloads  *downloads
}

func (s remoteStore) writeDir(v *mppb.View) string {
	return filepath.Join(s.scratch, uploadsDir, jobKey(v))
}

// publish uploads a checkpoint's files, then its manifest (here: the file that lists them with
// their hashes), then the pointer, and removes the local copy. Files that the coordinators already
// have are skipped. If they have a complete checkpoint of this name from another worker, only the
// pointer is uploaded, because equal names mean equal states.
func (s remoteStore) publish(ctx context.Context, c writtenCheckpoint) error {
	defer os.RemoveAll(c.path) // Also after an error: the next attempt writes it again.
	name := c.name
	entries, err := os.ReadDir(c.path)
	if err != nil {
		return fmt.Errorf("upload checkpoint %s: %w", name, err)
	}
	files := make([]string, 0, len(entries))
	for _, e := range entries {
		if e.Name() != checkpoint.ManifestFile {
			files = append(files, e.Name())
		}
	}
	ctx = client.WithCredential(ctx, s.credential(jobKey(c.view)))
	sums := readManifestEntries(c.path)
	for _, f := range append(files, checkpoint.ManifestFile) {
		file := &mppb.FileState{Job: c.view.Job, Path: path.Join(rundir.CheckpointsFolder, name, f), Size: sums[f].Size, Sha256: sums[f].SHA256}
		err := s.uploadFile(ctx, file, filepath.Join(c.path, f), c.pacer)
		if status.Code(err) == codes.AlreadyExists {
			break
		}
		if err != nil {
			return err
		}
	}
	pointer := checkpoint.LatestFile
	if c.best {
		pointer = checkpoint.BestFile
	}
	local := c.path + "." + pointer
	if err := os.WriteFile(local, []byte(name+"\n"), perm.File); err != nil {
		return fmt.Errorf("write pointer: %w", err)
	}
	defer os.Remove(local)
	return s.uploadFile(ctx, &mppb.FileState{Job: c.view.Job, Path: path.Join(rundir.CheckpointsFolder, pointer)}, local, nil)
}

// uploadFile uploads the file at the path local. It computes the size and SHA-256 unless file has
// them. pacer may be nil.
func (s remoteStore) uploadFile(ctx context.Context, file *mppb.FileState, local string, pacer *uploadPacer) error {
	f, err := os.Open(local)
	if err != nil {
		return fmt.Errorf("upload %s: %w", file.Path, err)
	}
	defer f.Close()
	if file.Sha256 == "" {
		_, err = s.client.Upload(ctx, &mppb.FileName{Job: file.Job, Path: file.Path}, f)
	} else {
		_, err = s.client.UploadWithChecksum(ctx, file, pacer.pace(ctx, f))
	}
	return err
}

// manifestEntry is a file's entry in a checkpoint's manifest.
type manifestEntry struct {
	Size   uint64 `json:"size"`
	SHA256 string `json:"sha256"`
}

// readManifestEntries returns the entries of the checkpoint in dir, by file name, or nil if the
// manifest is unreadable.
func readManifestEntries(dir string) map[string]manifestEntry {
	text, err := os.ReadFile(filepath.Join(dir, checkpoint.ManifestFile))
	if err != nil {
		return nil
	}
	files, _ := parseManifestEntries(text)
	return files
}

func parseManifestEntries(manifest []byte) (map[string]manifestEntry, error) {
	var m struct {
		Files map[string]manifestEntry `json:"files"`
	}
	err := json.Unmarshal(manifest, &m)
	return m.Files, err
}

// fetch downloads a checkpoint, and verifies that it belongs to the view's job.
func (s remoteStore) fetch(ctx context.Context, v *mppb.View, name string) (string, error) {
	dir, err := s.downloadCheckpoint(ctx, v.Job, path.Join(rundir.CheckpointsFolder, name))
	if err != nil {
		return "", err
	}
	uid := checkpoint.JobUIDOf(dir)
	otherJob := uid != "" && v.JobUid != "" && uid != v.JobUid
	if otherJob && !s.localPaths { // The jobs of one mp train share their checkpoints.
		return "", fmt.Errorf("checkpoint %s was written by the job with the unique ID %s, not by %s (%s)", name, uid, v.Job, v.JobUid)
	}
	return dir, nil
}

// fetchInput downloads a file that was submitted with the job, and returns its local path. For a
// checkpoint's manifest it downloads the entire checkpoint.
func (s remoteStore) fetchInput(ctx context.Context, v *mppb.View, name string) (string, error) {
	switch {
	case !strings.HasPrefix(name, rundir.InputsFolder+"/"):
		if s.localPaths {
			return name, nil
		}
		return "", fmt.Errorf("the job names %s, which was not uploaded with it: submit it again with mp submit, which uploads the file: %w", name, job.ErrConfig)
	case path.Base(name) == checkpoint.ManifestFile:
		dir, err := s.downloadCheckpoint(ctx, v.Job, path.Dir(name))
		if status.Code(err) == codes.NotFound {
			err = fmt.Errorf("%s: %w", name, train.ErrNoInput)
		}
		return dir, err
	}
	to, err := s.newDownloadDir(v.Job, path.Dir(name))
	if err != nil {
		return "", err
	}
	to = filepath.Join(to, path.Base(name))
	file := &mppb.FileName{Job: v.Job, Path: name}
	if err = s.download(ctx, file, to); isFileError(err) {
		err = asDiskError(err, s.downloads.dir, s.querySize(ctx, file))
	}
	return to, err
}

// download stores a file at the path to, and keeps its checksum for checkDownloads.
func (s remoteStore) download(ctx context.Context, name *mppb.FileName, to string) error {
	state, err := s.client.Download(ctx, name, to)
	if err == nil {
		s.downloads.pending[to] = state
	}
	return err
}

// querySize returns the size of a file on the coordinators, or 0 if it is unknown.
func (s remoteStore) querySize(ctx context.Context, name *mppb.FileName) uint64 {
	var file *mppb.FileState
	_ = s.client.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
		file, err = mppb.NewControlClient(conn).HasFile(ctx, name)
		return err
	})
	return file.GetSize()
}

// newDownloadDir creates an empty directory for a download. It deletes earlier downloads, which
// have been read by now.
func (s remoteStore) newDownloadDir(job, folder string) (string, error) {
	s.downloads.verifyPending()
	all := s.downloads.dir
	to := filepath.Join(all, job, filepath.FromSlash(folder))
	if err := errors.Join(os.RemoveAll(all), os.MkdirAll(to, perm.Dir)); err != nil {
		return "", fmt.Errorf("create the download directory for %s of %s: %w", folder, job, asDiskError(err, all, 0))
	}
	return to, nil
}

// downloadCheckpoint downloads a manifest and the files that it lists, and returns their local
// directory.
func (s remoteStore) downloadCheckpoint(ctx context.Context, job, folder string) (string, error) {
	name := path.Base(folder)
	to, err := s.newDownloadDir(job, folder)
	if err != nil {
		return "", err
	}
	size := uint64(0) // of the files that have been requested
	get := func(file string) error {
		err := s.download(ctx, &mppb.FileName{Job: job, Path: path.Join(folder, file)}, filepath.Join(to, file))
		if isFileError(err) {
			clear(s.downloads.pending)
			os.RemoveAll(to) // It would take the space that the next attempt needs.
		}
		return asDiskError(err, s.downloads.dir, size)
	}
	if err := get(checkpoint.ManifestFile); err != nil {
		return "", err
	}
	text, err := os.ReadFile(filepath.Join(to, checkpoint.ManifestFile))
	if err != nil {
		return "", fmt.Errorf("fetch checkpoint %s: %w", name, err)
	}
	files, err := parseManifestEntries(text)
	if err != nil {
		return "", fmt.Errorf("fetch checkpoint %s: its manifest: %w", name, err)
	}
	for file, entry := range files {
		size += entry.Size
		if !filepath.IsLocal(file) || filepath.Base(file) != file {
			return "", fmt.Errorf("fetch checkpoint %s: its manifest names %q", name, file)
		}
		if err := get(file); err != nil {
			return "", err
		}
	}
	return to, nil
}
