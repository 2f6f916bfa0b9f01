package archive

import (
	"archive/zip"
	"context"
	"errors"
	"io/fs"
	"os"
	"strings"
	"unicode/utf8"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/text/encoding/charmap"

	"mp/data"
)

// zipZstd is the number of Zstandard among the methods of zip.
const zipZstd = 93

// zip unpacks a zip file.
func (u *unpacking) zip(ctx context.Context, f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	z, err := zip.NewReader(f, info.Size())
	if err != nil && !errors.Is(err, zip.ErrInsecurePath) { // place refuses these by name
		return zipError(err)
	}
	z.RegisterDecompressor(zipZstd, zstd.ZipDecompressor())
	for _, entry := range z.File {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := u.zipEntry(ctx, entry); err != nil {
			return err
		}
		u.read += int64(entry.CompressedSize64)
		if u.c.Progress != nil {
			u.c.Progress(min(u.read, u.total), u.total)
		}
	}
	return nil
}

// zipEntry unpacks one entry. Some programs on Windows write backslashes, and names in the encoding of DOS.
func (u *unpacking) zipEntry(ctx context.Context, entry *zip.File) error {
	name := strings.ReplaceAll(entry.Name, `\`, "/")
	if !utf8.ValidString(name) {
		var err error
		if name, err = charmap.CodePage437.NewDecoder().String(name); err != nil {
			return data.Errorf("refused: the name %q has an unknown encoding; nothing was unpacked", entry.Name)
		}
	}
	switch mode := entry.Mode(); {
	case mode.IsDir() || strings.HasSuffix(name, "/"):
		return u.place(ctx, name, true, nil)
	case mode&fs.ModeSymlink != 0 && u.c.Links:
		u.done.skipped = append(u.done.skipped, name)
		return nil
	case !mode.IsRegular():
		return data.Errorf("refused: %q is neither file nor folder; nothing was unpacked", name)
	case entry.Flags&1 != 0:
		return data.Errorf("%q is password-protected; unpack the archive yourself and specify the folder", name)
	}
	content, err := entry.Open()
	if errors.Is(err, zip.ErrAlgorithm) {
		return data.Errorf("%q uses unsupported compression method %d; unpack the archive yourself and specify the folder", name, entry.Method)
	}
	if err != nil {
		return zipError(err)
	}
	defer content.Close()
	return u.place(ctx, name, false, content)
}

func zipError(err error) error {
	if errors.Is(err, zip.ErrFormat) {
		return data.Errorf("the archive is corrupt or truncated (%w); delete it and download it again", err)
	}
	return readError(err)
}
