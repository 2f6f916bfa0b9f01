package archive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/internal/atomicfile"
	"mp/internal/badinput"
	"mp/internal/ctxtime"
	"mp/internal/fspath"
	"mp/internal/perm"
	"mp/internal/plain"
)

// UnpackedSuffix is appended to an archive's name to name its unpacked folder: photos.zip.unpacked.
const UnpackedSuffix = ".unpacked"

// stampName is the file in an unpacked folder that records the archive's name, size and
// modification time.
const stampName = ".mp-unpacked"

// UnpackOnce returns a folder with the archive's contents: next to the archive or, if that location
// is a dataset or is not writable, in the user's cache. It reuses an up-to-date folder, and waits for another
// process that is unpacking the archive. If readOnly is set, it returns ErrNotUnpacked instead of
// unpacking. c.Archives, c.Dir and c.MaxBytes are ignored.
func UnpackOnce(ctx context.Context, archive string, c Config, readOnly bool) (string, error) {
	info, err := os.Stat(archive)
	if err != nil {
		return "", data.Errorf("unpack: %w", err)
	}
	stamp := fmt.Sprintf("%s, %d bytes of %s\n", filepath.Base(archive), info.Size(), info.ModTime().UTC().Format(time.RFC3339Nano))
	dirs, err := unpackDirs(archive, c.IsInDataset)
	if err != nil {
		return "", err
	}

	for _, dir := range dirs {
		if existing, err := os.ReadFile(filepath.Join(dir, stampName)); err == nil && string(existing) == stamp {
			restrictFolder(dir, archive)
			return dir, nil
		}
	}
	if readOnly {
		return "", data.Errorf("open dataset %s: %w", archive, ErrNotUnpacked)
	}

	c.MaxBytes = max(16<<30, 4*info.Size()) // images barely compress, so anything larger is a decompression bomb
	for _, dir := range dirs {
		if err = unpackInto(ctx, archive, dir, stamp, c); err == nil {
			linkArchive(dir, archive)
			return dir, nil
		}
		if !errors.Is(err, fs.ErrPermission) && !errors.Is(err, unix.EROFS) && !errors.Is(err, unix.ENOTDIR) {
			break
		}
	}
	return "", err
}

// restrictFolder hides an unpacked folder from those who cannot read its archive.
func restrictFolder(dir, archive string) {
	readers := perm.NewReaders(filepath.Dir(dir))
	readers.Add(archive)
	_ = readers.Restrict(dir) // it may be another user's, and some file systems have no permissions
}

// unpackInto unpacks an archive into a temporary folder, writes stamp to the file stampName in it
// and renames it to dir. It waits for another process that is doing the same. An outdated dir is
// replaced, but one without a stamp is an error.
func unpackInto(ctx context.Context, archive, dir, stamp string, c Config) error {
	if _, err := os.ReadFile(filepath.Join(dir, stampName)); errors.Is(err, fs.ErrPermission) { // another user's
		return fmt.Errorf("unpack %s: %w", archive, err)
	} else if err != nil && fspath.Exists(dir) {
		return data.Errorf("unpack %s: %s already exists; move or delete it", archive, dir)
	}

	var result Result
	tempDir := dir + ".part"
	c.Archives = []string{archive}
	c.Dir = tempDir
	c.onCreated = func() { restrictFolder(tempDir, archive) }
	for {
		if existing, err := os.ReadFile(filepath.Join(dir, stampName)); err == nil && string(existing) == stamp {
			return nil // another process unpacked it
		}
		err := removeStaleTempDir(tempDir)
		if err == nil {
			result, err = Unpack(ctx, c)
		}
		if err == nil {
			break
		}
		if !errors.Is(err, atomicfile.ErrBusy) {
			return err
		}
		if err := ctxtime.Sleep(ctx, time.Second/2); err != nil {
			return err
		}
	}

	if len(result.skipped) > 0 {
		note := plain.Escape(plain.JoinTruncated(result.skipped, 3))
		if err := atomicfile.Write(filepath.Join(tempDir, skippedName), []byte(note), perm.File); err != nil {
			return err
		}
	}
	if err := recordListing(tempDir); err != nil {
		return fmt.Errorf("unpack %s: %w", archive, err)
	}

	keptDir, err := clearOutdated(dir)
	if err != nil {
		return fmt.Errorf("unpack %s: %w", archive, err)
	}
	if keptDir != "" {
		result.notes = append(result.notes, plain.Escape("the folder of the archive's earlier version may have your own files, and was moved to "+keptDir))
	}

	if len(result.notes) > 0 {
		if err := atomicfile.Write(filepath.Join(tempDir, notesName), []byte(strings.Join(result.notes, "\n")), perm.File); err != nil {
			return err
		}
	}
	if err := atomicfile.Write(filepath.Join(tempDir, stampName), []byte(stamp), perm.File); err != nil {
		return err
	}
	if err := atomicfile.Rename(tempDir, dir); err != nil {
		return fmt.Errorf("unpack %s: %w", archive, err)
	}
	return nil
}

// removeStaleTempDir removes the temporary folder of a killed process. It returns atomicfile.ErrBusy
// if a running process has locked it.
func removeStaleTempDir(tempDir string) error {
	if !fspath.Exists(tempDir) {
		return nil
	}
	unlock, err := atomicfile.LockDir(tempDir)
	if err != nil {
		return err
	}
	defer unlock()
	if err := os.RemoveAll(tempDir); err != nil {
		return fmt.Errorf("clear %s: %w", tempDir, err)
	}
	return nil
}

// ErrNotUnpacked is returned for an archive that would have to be unpacked first.
var ErrNotUnpacked = badinput.New("the archive is not unpacked yet; the first command that uses its images does that")

// skippedName is the file in an unpacked folder that lists the archive entries that were skipped.
const skippedName = ".mp-skipped"

// Skipped returns a message that names the first archive entries that UnpackOnce did not write to
// dir, and counts the others. It is empty if there are none.
func Skipped(dir string) string {
	note, _ := os.ReadFile(filepath.Join(dir, skippedName))
	return string(note)
}

// notesName is the file in an unpacked folder that has the result of Notes, one per line.
const notesName = ".mp-notes"

// Notes returns what the user must know about the names that UnpackOnce wrote to dir: a guessed
// encoding, and members that replaced others.
func Notes(dir string) []string {
	text, _ := os.ReadFile(filepath.Join(dir, notesName))
	return strings.FieldsFunc(string(text), func(c rune) bool { return c == '\n' })
}
