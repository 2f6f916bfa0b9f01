package archive

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/internal/atomicfile"
	"mp/internal/badinput"
	"mp/internal/plain"
)

// UnpackedSuffix is that of the folder into which an archive is unpacked, beside it: photos.zip.unpacked.
const UnpackedSuffix = ".unpacked"

// stampName is the file in such a folder that says of which archive it is.
const stampName = ".mp-unpacked"

// UnpackOnce returns the folder with what an archive holds: beside it, or in the user's cache where nothing can be written there. A
// folder that was made of the archive as it is now stays as it is; another process that is making it is waited for. Archives, Dir and
// MaxBytes of c are ignored.
func UnpackOnce(ctx context.Context, archive string, c Config, readOnly bool) (string, error) {
	info, err := os.Stat(archive)
	if err != nil {
		return "", data.Errorf("unpack: %w", err)
	}
	stamp := fmt.Sprintf("%s, %d bytes of %s\n", filepath.Base(archive), info.Size(), info.ModTime().UTC().Format(time.RFC3339Nano))
	places, err := unpackedPlaces(archive)
	if err != nil {
		return "", err
	}
	for _, dir := range places {
		if made, err := os.ReadFile(filepath.Join(dir, stampName)); err == nil && string(made) == stamp {
			return dir, nil
		}
	}
	if readOnly {
		return "", data.Errorf("open dataset %s: %w", archive, ErrPacked)
	}
	c.MaxBytes = max(16<<30, 4*info.Size()) // images hardly compress: what expands more is a decompression bomb
	for _, dir := range places {
		if err = unpackInto(ctx, archive, dir, stamp, c); err == nil {
			return dir, nil
		}
		if !errors.Is(err, fs.ErrPermission) && !errors.Is(err, unix.EROFS) {
			break
		}
	}
	return "", err
}

// unpackedPlaces are where an archive may be unpacked.
func unpackedPlaces(archive string) ([]string, error) {
	absolute, err := filepath.Abs(archive)
	if err != nil {
		return nil, fmt.Errorf("unpack %s: %w", archive, err)
	}
	name := filepath.Base(archive) + UnpackedSuffix
	places := []string{filepath.Join(filepath.Dir(archive), name)}
	if cache, err := os.UserCacheDir(); err == nil {
		sum := sha256.Sum256([]byte(filepath.Dir(absolute)))
		places = append(places, filepath.Join(cache, "mp", "unpacked-"+hex.EncodeToString(sum[:4]), name))
	}
	return places, nil
}

// unpackInto makes dir of an archive: whole, or not at all.
func unpackInto(ctx context.Context, archive, dir, stamp string, c Config) error {
	if exists(dir) && !exists(filepath.Join(dir, stampName)) {
		return data.Errorf("unpack %s: %s already exists; move or delete it", archive, dir)
	}
	var done Result
	part := dir + ".part"
	c.Archives, c.Dir = []string{archive}, part
	for {
		if made, err := os.ReadFile(filepath.Join(dir, stampName)); err == nil && string(made) == stamp {
			return nil // by another process
		}
		err := clearPart(part)
		if err == nil {
			done, err = Unpack(ctx, c)
		}
		if err == nil {
			break
		}
		if !errors.Is(err, atomicfile.ErrBusy) {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second / 2):
		}
	}
	if len(done.skipped) > 0 {
		note := plain.Escape(plain.Some(done.skipped, 3))
		if err := atomicfile.Write(filepath.Join(part, skippedName), []byte(note), 0o644); err != nil {
			return err
		}
	}
	if err := atomicfile.Write(filepath.Join(part, stampName), []byte(stamp), 0o644); err != nil {
		return err
	}
	if err := os.RemoveAll(dir); err != nil { // of an older archive
		return fmt.Errorf("unpack %s: %w", archive, err)
	}
	if err := atomicfile.Rename(part, dir); err != nil {
		return fmt.Errorf("unpack %s: %w", archive, err)
	}
	return nil
}

// clearPart removes what a killed process left. The error is atomicfile.ErrBusy while a living one is at work there.
func clearPart(part string) error {
	if !exists(part) {
		return nil
	}
	unlock, err := atomicfile.LockDir(part)
	if err != nil {
		return err
	}
	defer unlock()
	if err := os.RemoveAll(part); err != nil {
		return fmt.Errorf("clear %s: %w", part, err)
	}
	return nil
}

// ErrPacked is returned for an archive that would have to be unpacked first.
var ErrPacked = badinput.New("the archive is not unpacked yet; the first command that uses its images does that")

// skippedName is the file in an unpacked folder that lists the members that were skipped.
const skippedName = ".mp-skipped"

// Skipped names the first members that UnpackOnce did not write to dir, and counts the others; empty if there are none.
func Skipped(dir string) string {
	note, _ := os.ReadFile(filepath.Join(dir, skippedName))
	return string(note)
}
