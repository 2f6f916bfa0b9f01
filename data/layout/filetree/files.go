package filetree

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/data/layout/naming"
	"mp/internal/textfile"
)

// maxImageFileBytes is the size limit of an image file. It exceeds any camera's output.
const maxImageFileBytes = 512 << 20

// AppendImage appends the content of a file to b. On an error it appends nothing. The error matches
// ErrData, except for a transient failure to open the file: too many open files, no memory, a stale
// handle or a timeout. A failure to read it always matches ErrData.
func AppendImage(b []byte, path string) ([]byte, error) {
	f, err := os.Open(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return b, data.Errorf("%s: listed, but no such file", path)
	case errors.Is(err, unix.EMFILE), errors.Is(err, unix.ENFILE), errors.Is(err, unix.ENOMEM),
		errors.Is(err, unix.ESTALE), errors.Is(err, unix.ETIMEDOUT):
		return b, fmt.Errorf("read image: %w", err)
	case err != nil:
		return b, data.Errorf("read image: %w", err)
	}
	defer f.Close()

	tooLarge := func() error {
		return data.Errorf("%s: larger than the limit of %d bytes for an image", path, maxImageFileBytes)
	}
	const readBytes = 8 << 10 // at least, for each read
	if info, err := f.Stat(); err == nil {
		if info.Size() > maxImageFileBytes {
			return b, tooLarge()
		}
		b = slices.Grow(b, int(info.Size())+readBytes)
	}

	start := len(b)
	for {
		b = slices.Grow(b, readBytes)
		n, err := f.Read(b[len(b):cap(b)])
		b = b[:len(b)+n]
		switch {
		case err == io.EOF && len(b) == start:
			return b, data.Errorf("%s: the file is empty", path)
		case err == io.EOF:
			return b, nil
		case err != nil:
			return b[:start], data.Errorf("read image: %w", err)
		case len(b)-start > maxImageFileBytes: // a pipe, or a file that grows
			return b[:start], tooLarge()
		}
	}
}

func IsFile(p string) bool {
	info, err := os.Stat(p)
	return err == nil && info.Mode().IsRegular()
}

func IsDir(p string) bool {
	info, err := os.Stat(p)
	return err == nil && info.IsDir()
}

// ReadText reads a text file of at most limit bytes. As textfile.Decode does, it may return text with an error.
func ReadText(file string, limit int64) (text string, err error) {
	info, err := os.Stat(file)
	switch {
	case err != nil:
		return "", data.Errorf("read %s: %w", file, errors.Unwrap(err))
	case !info.Mode().IsRegular():
		return "", data.Errorf("read %s: not a regular file", file)
	case naming.IsSpreadsheet(file):
		return "", data.Errorf("read %s: Excel, OpenDocument and MATLAB files are not supported; save the table as CSV", file)
	case info.Size() > limit:
		return "", data.Errorf("read %s: it has %d bytes, and the limit is %d", file, info.Size(), limit)
	}

	b, err := os.ReadFile(file)
	if err == nil {
		text, err = textfile.Decode(b)
	}
	if err != nil {
		return text, data.Errorf("read %s: %w", file, err)
	}
	return text, nil
}
