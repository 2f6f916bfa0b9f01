package files

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"

	"mp/checkpoint"
	"mp/internal/transfer"
)

// Upload is a file on its way. One goroutine uses it. It ends with commit, keep or drop.
type Upload struct {
	store     *Store
	directory string
	Mark      Mark
	root      *os.Root
	Part      *transfer.Partial
}

// Begin opens a file to be written from offset on: 0, or as far as it has arrived before.
func (s *Store) Begin(directory string, m Mark, offset int64) (_ *Upload, err error) {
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
	if s.busy[key] {
		s.mu.Unlock()
		return nil, ErrBusy
	}
	s.busy[key] = true
	s.mu.Unlock()
	made := &Upload{store: s, directory: directory, Mark: m}
	defer func() {
		if err != nil {
			made.release()
		}
	}()
	if made.root, err = s.rootOf(directory, m.Path, true); err != nil {
		return nil, err
	}
	if made.taken() {
		return nil, ErrTaken
	}
	if err = made.root.MkdirAll(arrivingDir, 0o755); err != nil {
		return nil, err
	}
	old, have := s.Partial(directory, m.Path)
	if offset != 0 && (old != m || offset != have) {
		return nil, ErrOffset
	}
	if offset == 0 {
		text, err := json.Marshal(m)
		if err != nil {
			return nil, err
		}
		made.root.Remove(partName(m.Path)) // before its mark changes: bytes of another version must not pass for this one's
		if err := made.root.WriteFile(partName(m.Path)+".json", text, 0o644); err != nil {
			made.removeParts()
			return nil, err
		}
	}
	f, err := made.root.OpenFile(partName(m.Path), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, err
	}
	if made.Part, err = transfer.Resume(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if _, err := made.Part.Sum(context.Background()); err != nil { // now, because commits are serialised
		return nil, err
	}
	return made, nil
}

// Put stores a small file.
func (s *Store) Put(directory, p string, content []byte) error {
	a, err := s.Begin(directory, Mark{Path: p, Size: int64(len(content)), SHA256: fmt.Sprintf("%x", sha256.Sum256(content))}, 0)
	if err != nil {
		return err
	}
	if err := a.Write(content); err != nil {
		a.Drop()
		return err
	}
	return a.Commit()
}

var ErrBusy = errors.New("another upload of this file is in progress")

// taken says whether the file's checkpoint is whole already.
func (a *Upload) taken() bool {
	name := CheckpointOf(a.Mark.Path)
	if name == "" {
		return false
	}
	_, err := a.root.Stat(path.Join(checkpoint.CheckpointsFolder, name))
	return err == nil
}

// Write appends.
func (a *Upload) Write(p []byte) error {
	if a.Part.Offset()+int64(len(p)) > a.Mark.Size {
		return fmt.Errorf("%s is longer than the declared %d bytes: %w", a.Mark.Path, a.Mark.Size, ErrOffset)
	}
	_, err := a.Part.Write(p)
	return err
}

// Keep ends the upload and leaves what has come for a later one.
func (a *Upload) Keep() { a.release() }

// Drop ends the upload and leaves nothing of it.
func (a *Upload) Drop() {
	a.removeParts()
	a.release()
}

func (a *Upload) removeParts() {
	a.root.Remove(partName(a.Mark.Path) + ".json")
	a.root.Remove(partName(a.Mark.Path))
}

func (a *Upload) release() {
	if a.Part != nil {
		a.Part.File.Close()
	}
	if a.root != nil {
		a.root.Close()
	}
	s := a.store
	s.mu.Lock()
	delete(s.busy, Key(a.directory, a.Mark.Path))
	s.mu.Unlock()
}

// Commit makes the file appear, durable, under its name, and ends the upload. With an error nothing of it is left. The
// manifest of a checkpoint makes the whole checkpoint appear.
func (a *Upload) Commit() (err error) {
	defer func() {
		if err != nil {
			a.Drop()
		} else {
			a.removeParts()
			a.release()
		}
	}()
	if err := a.Part.Verify(context.Background(), a.Mark.Size, a.Mark.SHA256); err != nil {
		return err
	}
	if a.taken() {
		return ErrTaken
	}
	if err := a.store.Sync(a.Part.File); err != nil {
		return err
	}
	p := a.Mark.Path
	to := staged(p)
	if err := a.root.MkdirAll(path.Dir(to), 0o755); err != nil {
		return err
	}
	dir := a.store.durable(a.root)
	if err := dir.Rename(partName(p), to); err != nil || !IsManifest(p) {
		return err
	}
	return dir.Rename(path.Dir(to), path.Dir(p))
}
