package files

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"

	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/internal/transfer"
)

// To commit here is to publish a file, not a training or raft commit.

// Upload is a file upload in progress. It is not safe for concurrent use, and must be ended with
// Commit, Suspend or Abort.
type Upload struct {
	store      *Store
	directory  string
	Descriptor Descriptor
	root       *os.Root
	Part       *transfer.Partial // the bytes received so far
	isRepair   bool              // it may replace a file of a complete checkpoint
}

// StartUpload starts or resumes the upload of a file. offset must be 0 or the number of bytes already
// received.
// Offset 0 discards earlier bytes. It fails with ErrBusy during another upload of the file, and with
// ErrCheckpointExists if the file's checkpoint is already complete.
func (s *Store) StartUpload(directory string, m Descriptor, offset int64) (*Upload, error) {
	return s.start(directory, m, offset, false)
}

// StartRepair is like StartUpload, but also replaces or adds a file of a complete checkpoint.
func (s *Store) StartRepair(directory string, m Descriptor, offset int64) (*Upload, error) {
	return s.start(directory, m, offset, true)
}

func (s *Store) start(directory string, m Descriptor, offset int64, isRepair bool) (_ *Upload, err error) {
	if err := CheckPath(m.Path); err != nil {
		return nil, err
	}
	if m.Size < 0 || m.Size > MaxFileBytes {
		return nil, fmt.Errorf("%s has %d bytes: %w", m.Path, m.Size, ErrBadName)
	}
	if IsDataset(m.Path) && m.Path != DatasetPath(m.SHA256) { // it would replace another job's pack
		return nil, fmt.Errorf("%s does not have the name of its SHA-256: %w", m.Path, ErrBadName)
	}
	key := Key(directory, m.Path)
	s.mu.Lock()
	if s.uploading[key] {
		s.mu.Unlock()
		return nil, ErrBusy
	}
	s.uploading[key] = true
	s.mu.Unlock()
	u := &Upload{store: s, directory: directory, Descriptor: m, isRepair: isRepair}
	defer func() {
		if err != nil {
			u.release()
		}
	}()
	if u.root, err = s.openRootFor(directory, m.Path, true); err != nil {
		return nil, err
	}
	if u.isCheckpointComplete() && !isRepair {
		return nil, ErrCheckpointExists
	}
	if err = u.root.MkdirAll(partialDir, perm.Dir); err != nil {
		return nil, err
	}
	old, received := s.Partial(directory, m.Path)
	continuesPartial := old == m && offset == received
	if offset != 0 && !continuesPartial {
		return nil, ErrOffset
	}
	if offset == 0 {
		text, err := json.Marshal(m)
		if err != nil {
			return nil, err
		}
		// Remove the data before replacing its description, so that data of another version is
		// never attributed to this one.
		u.root.Remove(partialPath(m.Path))
		if err := u.root.WriteFile(partialPath(m.Path)+".json", text, perm.File); err != nil {
			u.removePartial()
			return nil, err
		}
	}
	f, err := u.root.OpenFile(partialPath(m.Path), os.O_RDWR|os.O_CREATE, perm.File)
	if err != nil {
		return nil, err
	}
	if u.Part, err = transfer.Resume(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if _, err := u.Part.Sum(context.Background()); err != nil { // hash the existing bytes now, because commits are serialized
		return nil, err
	}
	return u, nil
}

// Put atomically stores a small file.
func (s *Store) Put(directory, p string, content []byte) error {
	u, err := s.StartUpload(directory, Descriptor{Path: p, Size: int64(len(content)), SHA256: fmt.Sprintf("%x", sha256.Sum256(content))}, 0)
	if err != nil {
		return err
	}
	if err := u.Write(content); err != nil {
		u.Abort()
		return err
	}
	return u.Commit()
}

// isCheckpointComplete reports whether the file belongs to a checkpoint that is already complete.
func (u *Upload) isCheckpointComplete() bool {
	name := CheckpointOf(u.Descriptor.Path)
	if name == "" {
		return false
	}
	_, err := u.root.Stat(path.Join(rundir.CheckpointsFolder, name))
	return err == nil
}

// Write appends p to the file. It fails if the file would exceed its declared size.
func (u *Upload) Write(p []byte) error {
	if u.Part.Offset()+int64(len(p)) > u.Descriptor.Size {
		return fmt.Errorf("%s is longer than the declared %d bytes: %w", u.Descriptor.Path, u.Descriptor.Size, ErrOffset)
	}
	_, err := u.Part.Write(p)
	return err
}

// Suspend ends the upload and keeps the received bytes, so that a later upload can resume.
func (u *Upload) Suspend() { u.release() }

// Abort ends the upload and discards the received bytes.
func (u *Upload) Abort() {
	u.removePartial()
	u.release()
}

func (u *Upload) removePartial() {
	u.root.Remove(partialPath(u.Descriptor.Path) + ".json")
	u.root.Remove(partialPath(u.Descriptor.Path))
}

// release closes the upload's files and allows another upload of the same file.
func (u *Upload) release() {
	if u.Part != nil {
		u.Part.File.Close()
	}
	if u.root != nil {
		u.root.Close()
	}
	s := u.store
	s.mu.Lock()
	delete(s.uploading, Key(u.directory, u.Descriptor.Path))
	s.mu.Unlock()
}

// Commit verifies the file, atomically and durably renames it to its final name, and ends the
// upload. On error, the received bytes are discarded. A checkpoint's files stay in a staging
// directory until its manifest.json is committed, which publishes them all.
func (u *Upload) Commit() (err error) {
	defer func() {
		if err != nil {
			u.Abort()
		} else {
			u.removePartial()
			u.release()
		}
	}()
	if err := u.Part.Verify(context.Background(), u.Descriptor.Size, u.Descriptor.SHA256); err != nil {
		return err
	}
	inPlace := u.isCheckpointComplete()
	if inPlace && !u.isRepair {
		return ErrCheckpointExists
	}
	if err := u.store.Sync(u.Part.File); err != nil {
		return err
	}
	p := u.Descriptor.Path
	to := stagingPath(p)
	if inPlace {
		to = p
	}
	if err := u.root.MkdirAll(path.Dir(to), perm.Dir); err != nil {
		return err
	}
	dir := u.store.durableDir(u.root)
	err = dir.Rename(partialPath(p), to)
	if inPlace || !IsManifest(p) {
		return err
	}
	if err == nil {
		err = dir.Rename(path.Dir(to), path.Dir(p))
	}
	if err != nil { // a staged manifest would count as stored, and its checkpoint would never be published
		u.root.Remove(to)
	}
	return err
}
