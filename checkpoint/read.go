package checkpoint

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Read loads what lies at path, which may be
//   - a checkpoint's directory, or a file inside it;
//   - a run's directory or its checkpoints directory (the checkpoint that `latest` names), or one of the pointer files
//     latest and best themselves;
//   - a .safetensors file, with or without what Export stores of Meta in it;
//   - a file of PyTorch's torch.save (.pth, .pt, .pth.tar), of any version since 0.4.
//
// What it is, is decided by its content, not by its name. Every checksum is compared. Errors name the file and what
// to do; they match ErrFormat when the file is at fault or missing.
func Read(path string) (*State, error) {
	s, err := (reader{openFile}).read(path)
	if err != nil {
		return nil, fmt.Errorf("read checkpoint %s: %w", path, notThere(err))
	}
	return s, nil
}

// notThere makes a missing file match ErrFormat.
func notThere(err error) error {
	if errors.Is(err, fs.ErrNotExist) && !errors.Is(err, ErrFormat) {
		return fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return err
}

// reader reads checkpoints of files that open opens.
type reader struct {
	open func(path string) (content, error)
}

func (r reader) read(path string) (*State, error) {
	dir, err := locate(path)
	switch {
	case err != nil:
		return nil, err
	case dir == "":
		return r.file(path)
	}
	return r.offering(dir)
}

// locate returns the directory of the checkpoint that path stands for; empty: path is a file that is one by itself.
func locate(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	if !info.IsDir() {
		if dir := filepath.Dir(path); isPointer(path, info) {
			if err := checkRunOf(dir); err != nil {
				return "", err
			}
			return pointed(dir, filepath.Base(path))
		} else if belongs(dir, filepath.Base(path)) {
			return dir, nil
		}
		return "", nil
	}
	if exists(filepath.Join(path, ManifestFile)) {
		return path, nil
	}
	dir := checkpointsDir(path)
	if err := checkRunOf(dir); err != nil {
		return "", err
	}
	if dir == path && !exists(filepath.Join(dir, LatestFile)) {
		return "", malformed("the directory has no %s and no %s; specify a checkpoint or run directory", ManifestFile, CheckpointsFolder)
	}
	target, err := pointed(dir, LatestFile)
	if err != nil {
		return "", offer(dir, "", err)
	}
	return target, nil
}

// Files returns the paths of the files that Read(path) reads: one, or those of a checkpoint's directory, the manifest last.
func Files(path string) ([]string, error) {
	dir, err := locate(path)
	if err != nil {
		return nil, fmt.Errorf("find checkpoint %s: %w", path, notThere(err))
	}
	if dir == "" {
		return []string{path}, nil
	}
	m, err := readManifest(dir)
	if err != nil {
		return nil, fmt.Errorf("find checkpoint %s: %w", path, err)
	}
	var all []string
	for _, name := range slices.Sorted(maps.Keys(m.Files)) {
		all = append(all, filepath.Join(dir, name))
	}
	return append(all, filepath.Join(dir, ManifestFile)), nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func isPointer(path string, info fs.FileInfo) bool {
	base := filepath.Base(path)
	return (base == LatestFile || base == BestFile) && info.Size() < 256
}

// belongs tells whether the file called name is part of the checkpoint in dir.
func belongs(dir, name string) bool {
	return (name == ManifestFile || name == modelName || name == optimizerName) && exists(filepath.Join(dir, ManifestFile))
}

// offering reads the checkpoint in dir; if that fails, the error offers the newest whole one beside it.
func (r reader) offering(dir string) (*State, error) {
	s, err := r.dir(dir)
	if err != nil {
		return nil, offer(filepath.Dir(dir), dir, err)
	}
	return s, nil
}

// offer adds to err what to do: use the newest whole checkpoint in dir, other than except.
func offer(dir, except string, err error) error {
	if !errors.Is(notThere(err), ErrFormat) {
		return err
	}
	if path, _ := newestWhole(dir, except); path != "" {
		return fmt.Errorf("%w; the latest valid checkpoint in the same run is %s: use that one", err, path)
	}
	return fmt.Errorf("%w; there is no other checkpoint in the same directory: copy it again from its source", err)
}

// verify compares the checksums of the checkpoint in dir without loading it.
func verify(dir string) error {
	m, err := readManifest(dir)
	if err != nil {
		return err
	}
	for name := range m.Files {
		if err := func() error {
			f, size, err := openRegular(filepath.Join(dir, name))
			if err != nil {
				return notThere(err)
			}
			defer f.Close()
			sum := sha256.New()
			if _, err := io.Copy(sum, f); err != nil {
				return err
			}
			return m.compare(dir, name, fileMark{size, hex.EncodeToString(sum.Sum(nil))})
		}(); err != nil {
			return err
		}
	}
	return nil
}

// dir loads the checkpoint in a directory.
func (r reader) dir(dir string) (*State, error) {
	m, err := readManifest(dir)
	if err != nil {
		return nil, err
	}
	load := func(name string) ([]Tensor, map[string]string, error) {
		if _, listed := m.Files[name]; !listed {
			return nil, nil, nil
		}
		f, err := r.open(filepath.Join(dir, name))
		if err != nil {
			return nil, nil, notThere(err)
		}
		defer f.close()
		if want := m.Files[name].Size; f.size != want {
			return nil, nil, m.compare(dir, name, fileMark{Size: f.size})
		}
		sum := sha256.New()
		in := io.NewSectionReader(f, 0, f.size)
		tensors, metadata, err := safetensorsOf(f.ReaderAt, io.TeeReader(in, sum), f.size)
		if err == nil || errors.Is(err, ErrFormat) {
			// The checksum is the better message: finish it also when the content made no sense.
			if _, err := io.Copy(sum, in); err != nil {
				return nil, nil, err
			}
			if err := m.compare(dir, name, fileMark{f.size, hex.EncodeToString(sum.Sum(nil))}); err != nil {
				return nil, nil, err
			}
		}
		if err != nil {
			return nil, nil, fmt.Errorf("%s: %w", filepath.Join(dir, name), err)
		}
		return tensors, metadata, nil
	}
	s := &State{Meta: m.Meta}
	s.Meta.Source = "mp"
	var metadata map[string]string
	if s.Model, metadata, err = load(modelName); err != nil {
		return nil, err
	}
	if s.Meta.Images, err = imagesOf(metadata); err != nil {
		return nil, err
	}
	s.Meta.Network = metadata[networkKey]
	if s.Optimizer, _, err = load(optimizerName); err != nil {
		return nil, err
	}
	return s, nil
}

// file loads a single file, recognised by its first bytes.
func (r reader) file(path string) (*State, error) {
	f, err := r.open(path)
	if err != nil {
		return nil, err
	}
	defer f.close()
	if f.size == 0 {
		return nil, malformed("the file is empty")
	}
	return decodeFile(f.ReaderAt, f.size)
}

// decodeFile recognises the format of a file and reads it.
func decodeFile(r io.ReaderAt, size int64) (*State, error) {
	head := make([]byte, min(size, 512))
	if n, err := r.ReadAt(head, 0); err != nil && n < len(head) {
		return nil, shortRead(err)
	}
	switch {
	case len(head) > 8 && string(head[4:8]) == "\x00\x00\x00\x00" && opensObject(head[8:]): // safetensors, whose header length may look like another signature
	case strings.HasPrefix(string(head), "PK\x03\x04"), isLegacy(head):
		return decodeTorch(r, size)
	case strings.HasPrefix(string(head), "\x1f\x8b"):
		return nil, malformed("the file is compressed with gzip: unpack it first")
	case len(head) > 262 && string(head[257:262]) == "ustar":
		return nil, malformed("the file is a tar archive (PyTorch's format before 0.1.10, or packed files): unpack it, or save it again with torch.save")
	case len(head) > 1 && head[0] == 0x80 && head[1] <= 5:
		return nil, malformed("the file is a plain Python pickle, not a torch.save file; save it again with torch.save")
	case strings.HasPrefix(string(head), "version https://git-lfs"):
		return nil, malformed("the file is a Git LFS pointer, not the checkpoint itself: fetch it with git lfs pull")
	}
	tensors, metadata, err := safetensorsOf(r, io.NewSectionReader(r, 0, size), size)
	if err != nil {
		return nil, err
	}
	if len(tensors) == 0 {
		return nil, malformed("the file contains no tensors")
	}
	s := &State{Model: tensors, Meta: Meta{Source: "safetensors", Network: metadata[networkKey]}}
	if s.Meta.Images, err = imagesOf(metadata); err != nil {
		return nil, err
	}
	if !ours(metadata) {
		var mean, std []float64
		if s.Model, mean, std = unwrap(s.Model); mean != nil {
			s.Meta.Images.Mean, s.Meta.Images.Std = mean, std
		}
		sortByName(s.Model)
	}
	if text, ok := metadata[exportMetaKey]; ok {
		if err := json.Unmarshal([]byte(text), &s.Meta); err != nil {
			return nil, malformed("%s in the file's metadata is corrupt: %w", exportMetaKey, err)
		}
		if want, got := metadata[exportDigestKey], Digest(tensors); want != got {
			return nil, malformed("checksum mismatch: the weights have digest %.12s, but the metadata has %.12s; the file is corrupt", got, want)
		}
	}
	return s, nil
}

// ours tells files whose names of tensors this program chose.
func ours(metadata map[string]string) bool {
	for key := range metadata {
		if strings.HasPrefix(key, "mp.") {
			return true
		}
	}
	return false
}
