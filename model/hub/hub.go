// Package hub converts a model from the Hugging Face hub, or a local directory with the same
// layout, to the file format of mp_trainer.export. It also writes trained models back in that
// layout. It reads only configurations and weights, never code.
//
// It must not import workers or commands: a job contains everything that its workers need.
//
// Start reading at Client.Get. repo.go implements the hub's protocol and cache, and config.go
// the formats of timm and transformers.
package hub

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"mp/data/input"
	"mp/internal/badinput"
	"mp/internal/perm"
	"mp/internal/plain"
	"mp/internal/transfer"
	"mp/model"
	"mp/run/checkpoint"
)

// ErrModel is wrapped by errors about a model that does not exist, is not accessible or is not supported.
var ErrModel = badinput.New("cannot load the model")

// The files of a model.
const (
	ConfigFile    = "config.json"
	processorFile = "preprocessor_config.json"
	weightsFile   = "model.safetensors"
	pickleFile    = "pytorch_model.bin"
)

// conversionVersion is part of the cache key of converted files. Increase it whenever the same model would
// compute something else. That changes the file's path, so --resume auto no longer recognises earlier runs.
const conversionVersion = 4

// Client downloads and converts models. All exported fields are required.
type Client struct {
	Settings
	Converted string // directory for converted models, and for copies of damaged downloads

	// Python runs a module of mp_trainer that requires the given packages, and blocks until it
	// exits.
	Python func(ctx context.Context, packages []string, module string, args ...string) error
	// Progress starts a progress display for a download, and returns the functions that advance and
	// finish it.
	Progress func(title string, bytes int64) (add func(int64), finish func())
	// Note shows a message to the user.
	Note func(text string)

	onWait func(time.Duration) // replaces the wait before a retry, in tests
}

// Model is a converted model.
type Model struct {
	Path   string // .safetensors file with weights, graph, class names and input specification
	Pinned string // OWNER/NAME@COMMIT, or the absolute path of a folder
}

// Get converts the model in the directory name or, if there is none, the hub model
// OWNER/NAME[@REVISION]. Downloads and conversions are cached. If size is not 0 and the model's
// usual graph does not accept images of that many pixels, it is traced again for them.
func (c Client) Get(ctx context.Context, name string, size int) (Model, error) {
	m, err := c.get(ctx, name, size)
	if err != nil {
		return m, fmt.Errorf("%s: %w", name, err)
	}
	return m, nil
}

// get implements Get, without the model's name in its errors.
func (c Client) get(ctx context.Context, name string, size int) (m Model, err error) {
	var remote *repo
	file := func(_ context.Context, base string) (string, error) {
		_, err := os.Stat(filepath.Join(m.Pinned, base))
		return filepath.Join(m.Pinned, base), err
	}
	if info, err := os.Stat(name); err == nil && !info.IsDir() {
		return m, fmt.Errorf("%w: expected a folder or a Hugging Face name; load a file of weights with --init or --checkpoint",
			ErrModel)
	} else if err == nil {
		if m.Pinned, err = filepath.Abs(name); err != nil {
			return m, err
		}
		name = m.Pinned
	} else if remote, err = c.parseRepo(name); err != nil {
		return m, err
	} else {
		file = remote.fetchFile
		name = remote.name
	}

	find := func(names ...string) (path string, err error) {
		for _, base := range names {
			if path, err = file(ctx, base); !errors.Is(err, fs.ErrNotExist) {
				return path, err
			}
		}
		switch {
		case remote == nil && names[0] != ConfigFile:
			return "", fmt.Errorf("%w: the folder has no %s", ErrModel, names[0])
		case remote == nil:
			return "", fmt.Errorf("%w: the folder has no %s; for a run or checkpoint, use --init or --checkpoint", ErrModel, names[0])
		case c.Offline:
			return "", fmt.Errorf("%w: %s is not in %s, and HF_HUB_OFFLINE or TRANSFORMERS_OFFLINE is set: unset it to download the model",
				ErrModel, names[0], c.Cache)
		case remote.failure != nil:
			return "", fmt.Errorf("%s is not in %s: %w", names[0], c.Cache, remote.failure)
		}
		return "", fmt.Errorf("%w: the hub has no %s for it: check the name and revision", ErrModel, names[0])
	}
	s, err := readSource(find)
	if errors.Is(err, errDamaged) {
		// All files are fetched again, because transformers loads a model from one folder.
		remote = remote.withOwnCache()
		file = remote.fetchFile
		c.Cache = remote.Cache
		c.Note(fmt.Sprintf("%v; leaving it unchanged, and using a copy in %s", err, remote.Cache))
		s, err = readSource(find)
	}
	if err != nil {
		return m, err
	}

	key := sha256.New()
	if remote != nil {
		m.Pinned = remote.name + "@" + remote.commit
		if len(remote.unconfirmed) > 0 { // the conversion may differ once these files can be fetched
			fmt.Fprint(key, remote.unconfirmed)
		}
	} else if info, err := os.Stat(s.weights[0]); err == nil {
		fmt.Fprint(key, s.rawConfig, " "+formatImagesKey(s.images)+" ", s.warnings, info.Size(), info.ModTime().UnixNano())
	}
	fmt.Fprint(key, conversionVersion, m.Pinned)
	sourceHash := "" // not needed for the hub, where the commit identifies the content
	if remote == nil {
		if sourceHash, err = s.hashWeights(ctx); err != nil {
			return m, err
		}
	}

	convert := func() error {
		m.Path = filepath.Join(c.Converted, fmt.Sprintf("%.8x", key.Sum(nil)), filepath.Base(name)+".safetensors")
		return c.ensureConverted(ctx, s, m.Path, sourceHash)
	}
	if err := convert(); err != nil {
		return m, err
	}
	isValid := input.MinSize <= size && size <= input.MaxSize
	if isValid && rejectsSize(m.Path, size) { // callers report an invalid size
		s.images = s.images.WithInput(s.images.Input().WithSize(size))
		fmt.Fprint(key, " at ", size)
		if err := convert(); err != nil {
			return m, fmt.Errorf("trace it for images of %d px: %w", size, err)
		}
	}

	warnings, _ := os.ReadFile(m.Path + warningsSuffix) // most models have none
	c.showWarnings(name, string(warnings))
	return m, nil
}

// ensureConverted writes the conversion of s to path, unless it is there.
func (c Client) ensureConverted(ctx context.Context, s source, path, sourceHash string) error {
	if isValidConversion(ctx, path, sourceHash) {
		return c.addStructure(ctx, s, path, sourceHash)
	}
	state, err := c.convert(ctx, &s)
	if err != nil {
		return err
	}
	return s.writeConversion(ctx, state, path, sourceHash)
}

// writeConversion stores the converted model state at path, with its warnings and checksums.
func (s source) writeConversion(ctx context.Context, state *checkpoint.State, path, sourceHash string) error {
	if err := os.MkdirAll(filepath.Dir(path), perm.Dir); err != nil {
		return fmt.Errorf("%w: set XDG_CACHE_HOME to a writable folder", err)
	}
	if err := checkpoint.Export(path, state); err != nil {
		return err
	}
	var warnings strings.Builder
	for _, text := range s.warnings {
		warnings.WriteString(plain.Escape(text) + "\n")
	}
	if err := writeFile(path+warningsSuffix, warnings.String()); err != nil {
		return err
	}
	return writeFile(path+checksumSuffix, checksumFileText(ctx, path, sourceHash))
}

// rejectsSize reports whether the graph of a converted model is not valid for images of that size. It leaves the
// error of an unreadable file to whatever loads the model.
func rejectsSize(path string, size int) bool {
	state, err := checkpoint.Open(path)
	if err != nil {
		return false
	}
	defer state.Close()
	g, err := model.ReadGraph(state.Meta.Network)
	if err != nil || size == g.ImageSize {
		return false
	}
	if !g.AnySize {
		return true
	}
	return g.SizeStep > 0 && (size-g.ImageSize)%g.SizeStep != 0
}

// warningsSuffix is the suffix of a file with the warnings of a conversion, one a line, which every use repeats.
const warningsSuffix = ".warnings"

func (c Client) showWarnings(name, lines string) {
	for line := range strings.Lines(lines) {
		c.Note(fmt.Sprintf("warning: %s: %s", name, strings.TrimSpace(line)))
	}
}

// checksumSuffix is the suffix of a file that holds the SHA-256 of a converted model and of its source
// weights. The hashes cannot be part of the model's path, because runs refer to that path.
const checksumSuffix = ".sha256"

// checksumFileText returns the expected contents of a converted model's checksum file.
func checksumFileText(ctx context.Context, converted, sourceHash string) string {
	_, sum, _ := transfer.SumFile(ctx, converted) // an unreadable model matches no checksum file
	return sum + " " + sourceHash + "\n"
}

// isValidConversion reports whether the converted model at path is intact and was made from weights
// with sourceHash. If a readable model has no checksum file, it writes one.
func isValidConversion(ctx context.Context, path, sourceHash string) bool {
	checksums, err := os.ReadFile(path + checksumSuffix)
	if !errors.Is(err, fs.ErrNotExist) {
		return string(checksums) == checksumFileText(ctx, path, sourceHash)
	}
	return adoptUncheckedConversion(ctx, path, sourceHash)
}
