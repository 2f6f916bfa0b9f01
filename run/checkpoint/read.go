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

	"mp/internal/fspath"
	"mp/internal/rundir"
)

// Read loads the checkpoint at path, which may be:
//   - a checkpoint directory, or a file inside it;
//   - a run directory or its checkpoints directory, which selects the target of `latest`;
//   - one of the pointer files `latest` and `best`;
//   - a .safetensors file, with or without the metadata that Export adds;
//   - a torch.save file (.pth, .pt, .pth.tar) of PyTorch 0.4 or later.
//
// The format is detected from the content, not the file name. All checksums are verified. Errors
// name the file and suggest a remedy; they match ErrFormat if the file is invalid or missing.
func Read(path string) (*State, error) { return Selection{Path: path}.Read() }

// Read is the function Read for the selected weights.
func (from Selection) Read() (*State, error) {
	s, err := (reader{openFile, from.Entry}).read(from.Path)
	if err != nil {
		return nil, fmt.Errorf("read checkpoint %s: %w", from.Path, wrapNotExist(err))
	}
	return s, nil
}

// wrapNotExist makes an fs.ErrNotExist error also match ErrFormat.
func wrapNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) && !errors.Is(err, ErrFormat) {
		return fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return err
}

// reader loads checkpoints. Its open function determines whether files are mapped or copied.
type reader struct {
	open  func(path string) (inputFile, error)
	entry string // Selection.Entry
}

// read loads the checkpoint directory or single file that path refers to.
func (r reader) read(path string) (*State, error) {
	dir, err := resolveDir(path)
	switch {
	case err != nil:
		return nil, err
	case dir == "":
		return r.readFile(path)
	}
	s, err := r.readDir(dir)
	if err != nil {
		return nil, suggestFallback(filepath.Dir(dir), dir, err)
	}
	return s, nil
}

// resolveDir returns the checkpoint directory that path refers to, or "" if path is a single-file
// checkpoint.
func resolveDir(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	if !info.IsDir() {
		dir := filepath.Dir(path)
		if isPointer(path, info) {
			if err := checkParentRunVersion(dir); err != nil {
				return "", err
			}
			return readPointer(dir, filepath.Base(path))
		}
		if isCheckpointFile(dir, filepath.Base(path)) {
			return dir, nil
		}
		return "", nil
	}

	if fspath.Exists(filepath.Join(path, ManifestFile)) {
		return path, nil
	}

	dir := checkpointsDir(path)
	if err := checkParentRunVersion(dir); err != nil {
		return "", err
	}
	if dir == path && !fspath.Exists(filepath.Join(dir, LatestFile)) {
		return "", malformed("the directory has no %s and no %s; specify a checkpoint or run directory", ManifestFile, rundir.CheckpointsFolder)
	}
	target, err := readPointer(dir, LatestFile)
	if err != nil {
		return "", suggestFallback(dir, "", err)
	}
	return target, nil
}

// Files returns the paths of the files that Read(path) reads. For a checkpoint directory, the
// manifest comes last.
func Files(path string) ([]string, error) {
	dir, err := resolveDir(path)
	if err != nil {
		return nil, fmt.Errorf("find checkpoint %s: %w", path, wrapNotExist(err))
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

// isPointer reports whether path is a pointer file, judging by its name and size.
func isPointer(path string, info fs.FileInfo) bool {
	base := filepath.Base(path)
	return (base == LatestFile || base == BestFile) && info.Size() < 256
}

// isCheckpointFile reports whether the named file is part of a checkpoint in dir.
func isCheckpointFile(dir, name string) bool {
	knownName := name == ManifestFile || name == modelName || name == optimizerName || name == emaName
	return knownName && fspath.Exists(filepath.Join(dir, ManifestFile))
}

// suggestFallback adds a remedy to a format error: the newest valid checkpoint in dir other than
// except, if there is one.
func suggestFallback(dir, except string, err error) error {
	if !errors.Is(wrapNotExist(err), ErrFormat) {
		return err
	}
	if path, _ := findNewestValid(dir, except); path != "" {
		return fmt.Errorf("%w; the latest valid checkpoint in the same run is %s: use that one", err, path)
	}
	return fmt.Errorf("%w; there is no other checkpoint in the same directory: copy it again from its source", err)
}

// verifyChecksums verifies the files of the checkpoint in dir without loading it.
func verifyChecksums(dir string) error {
	m, err := readManifest(dir)
	if err != nil {
		return err
	}
	for name := range m.Files {
		if err := m.verifyStoredFile(dir, name); err != nil {
			return err
		}
	}
	return nil
}

// verifyStoredFile reads the named file of the checkpoint in dir, and compares it with m.
func (m manifest) verifyStoredFile(dir, name string) error {
	f, size, err := openRegular(filepath.Join(dir, name))
	if err != nil {
		return wrapNotExist(err)
	}
	defer f.Close()

	sum := sha256.New()
	if _, err := io.Copy(sum, f); err != nil {
		return err
	}
	return m.verifyFile(dir, name, fileChecksum{size, hex.EncodeToString(sum.Sum(nil))})
}

// readDir loads and verifies the checkpoint in a directory.
func (r reader) readDir(dir string) (*State, error) {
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
			return nil, nil, wrapNotExist(err)
		}
		defer f.close()
		if want := m.Files[name].Size; f.size != want {
			return nil, nil, m.verifyFile(dir, name, fileChecksum{Size: f.size})
		}

		sum := sha256.New()
		in := io.NewSectionReader(f, 0, f.size)
		tensors, metadata, err := decodeSafetensors(f.ReaderAt, io.TeeReader(in, sum), f.size)
		if err == nil || errors.Is(err, ErrFormat) {
			// A checksum mismatch is more informative than a parse error, so verify the checksum
			// even if parsing failed.
			if _, err := io.Copy(sum, in); err != nil {
				return nil, nil, err
			}
			if err := m.verifyFile(dir, name, fileChecksum{f.size, hex.EncodeToString(sum.Sum(nil))}); err != nil {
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
	if s.Meta.Images, err = imagesFromMetadata(metadata); err != nil {
		return nil, err
	}
	s.Meta.Network = metadata[networkKey]

	optimizerFile := optimizerName
	if m.Slimmed != nil {
		optimizerFile = emaName
		s.OptimizerNote = slimmedNote
		s.SlimmedDigest = m.Slimmed.OptimizerDigest
	}
	if s.Optimizer, _, err = load(optimizerFile); err != nil {
		return nil, err
	}
	return s, nil
}

// readFile loads a single-file checkpoint.
func (r reader) readFile(path string) (*State, error) {
	f, err := r.open(path)
	if err != nil {
		return nil, err
	}
	defer f.close()
	if f.size == 0 {
		return nil, malformed("the file is empty")
	}

	if r.entry == "" {
		return decodeFile(f.ReaderAt, f.size)
	}
	head, err := readRange(f.ReaderAt, 0, min(f.size, 32))
	if err != nil {
		return nil, err
	}
	if !isTorchFile(head) {
		return nil, newSingleCheckpointError(r.entry, "the file")
	}
	return decodeTorch(f.ReaderAt, f.size, r.entry)
}

// isTorchFile reports whether head starts a file of torch.save, since or before PyTorch 1.6.
func isTorchFile(head []byte) bool {
	return strings.HasPrefix(string(head), "PK\x03\x04") || isLegacy(head)
}

// decodeFile detects the format of a file from its first bytes and decodes it. In safetensors files of
// other programs, stripWrappers removes name prefixes such as "module." and moves an input
// normalization layer to Meta.Images. A file from Export is checked against its digest.
func decodeFile(r io.ReaderAt, size int64) (*State, error) {
	head := make([]byte, min(size, 512))
	if n, err := r.ReadAt(head, 0); err != nil && n < len(head) {
		return nil, wrapEOF(err)
	}

	// Test for safetensors first, because its header length may equal the signature of another format.
	isSafetensors := len(head) > 8 && string(head[4:8]) == "\x00\x00\x00\x00" && startsJSONObject(head[8:])
	if !isSafetensors {
		if isTorchFile(head) {
			return decodeTorch(r, size, "")
		}
		if err := rejectUnsupportedFormat(head); err != nil {
			return nil, err
		}
	}

	tensors, metadata, err := decodeSafetensors(r, io.NewSectionReader(r, 0, size), size)
	if err != nil {
		return nil, err
	}
	if len(tensors) == 0 {
		return nil, malformed("the file contains no tensors")
	}

	s := &State{Model: tensors, Meta: Meta{Source: "safetensors", Network: metadata[networkKey]}}
	if s.Meta.Images, err = imagesFromMetadata(metadata); err != nil {
		return nil, err
	}
	if seeds, ok := metadata[seedsKey]; ok {
		if err := s.separateSeeds(seeds); err != nil {
			return nil, err
		}
	}

	if !isWrittenByMP(metadata) {
		s.unwrap()
		sortByName(s.Model)
	}
	if text, ok := metadata[exportMetaKey]; ok {
		if err := json.Unmarshal([]byte(text), &s.Meta); err != nil {
			return nil, malformed("%s in the file's metadata is corrupt: %w", exportMetaKey, err)
		}
		want := metadata[exportDigestKey]
		got := Digest(tensors)
		if want != got {
			return nil, malformed("checksum mismatch: the weights have digest %.12s, but the metadata has %.12s; the file is corrupt", got, want)
		}
	}
	return s, nil
}

// rejectUnsupportedFormat returns an error with a remedy if head has the signature of a format that is often mistaken for a checkpoint.
func rejectUnsupportedFormat(head []byte) error {
	switch {
	case strings.HasPrefix(string(head), "\x1f\x8b"):
		return malformed("the file is compressed with gzip: unpack it first")
	case len(head) > 262 && string(head[257:262]) == "ustar":
		return malformed("the file is a tar archive (PyTorch's format before 0.1.10, or packed files): " +
			"unpack it, or save it again with torch.save")
	case len(head) > 1 && head[0] == 0x80 && head[1] <= 5:
		return malformed("the file is a plain Python pickle, not a torch.save file; save it again with torch.save")
	case strings.HasPrefix(string(head), "version https://git-lfs"):
		return malformed("the file is a Git LFS pointer, not the checkpoint itself: fetch it with git lfs pull")
	}
	return nil
}

// isWrittenByMP reports whether a file has mp's metadata. Its tensor names then have no wrapper prefixes.
func isWrittenByMP(metadata map[string]string) bool {
	for key := range metadata {
		if strings.HasPrefix(key, "mp.") {
			return true
		}
	}
	return false
}
