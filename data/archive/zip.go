package archive

import (
	"archive/zip"
	"cmp"
	"compress/bzip2"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/klauspost/compress/zstd"

	"mp/data"
)

// Compression methods that archive/zip lacks.
const (
	zipBzip2 = 12
	zipZstd  = 93
)

// unpackZip unpacks a zip file.
func (u *unpacker) unpackZip(ctx context.Context, f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	// With the file itself, an invalid offset in the archive would look like a file system error.
	z, err := zip.NewReader(io.NewSectionReader(f, 0, info.Size()), info.Size())
	if err != nil && !errors.Is(err, zip.ErrInsecurePath) { // extract rejects these paths, with their names
		return zipError(err)
	}
	z.RegisterDecompressor(zipZstd, zstd.ZipDecompressor())
	z.RegisterDecompressor(zipBzip2, func(r io.Reader) io.ReadCloser { return io.NopCloser(bzip2.NewReader(r)) })

	for _, entry := range z.File {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := u.unpackZipEntry(ctx, entry); err != nil {
			return err
		}
		u.bytesRead += int64(entry.CompressedSize64)
		if u.c.Progress != nil {
			u.c.Progress(min(u.bytesRead, u.total), u.total)
		}
	}
	return nil
}

// unpackZipEntry unpacks one entry.
func (u *unpacker) unpackZipEntry(ctx context.Context, entry *zip.File) error {
	name := decodeZipName(entry)
	switch mode := entry.Mode(); {
	case mode.IsDir() || strings.HasSuffix(name, "/"):
		return u.extract(ctx, name, true, nil)
	case mode&fs.ModeSymlink != 0 && u.c.Links:
		u.result.skipped = append(u.result.skipped, name)
		return nil
	case !mode.IsRegular():
		return data.Errorf("refused: %q is neither file nor folder; nothing was unpacked", name)
	case entry.Flags&1 != 0:
		return data.Errorf("%q is password-protected; unpack the archive yourself and specify the folder", name)
	}

	content, err := entry.Open()
	if errors.Is(err, zip.ErrAlgorithm) {
		method := cmp.Or(map[uint16]string{9: "Deflate64", 14: "LZMA", 95: "XZ", 98: "PPMd"}[entry.Method], "unknown")
		return data.Errorf("%q uses unsupported compression method %d (%s); unpack the archive yourself and specify the folder",
			name, entry.Method, method)
	}
	if err != nil {
		return zipError(err)
	}
	defer content.Close()
	return u.extract(ctx, name, false, content)
}

// zipError converts an error from a truncated or corrupt zip file to ErrData. File system errors
// are returned unchanged.
func zipError(err error) error {
	if errors.Is(err, zip.ErrFormat) {
		return data.Errorf("the archive is corrupt or truncated (%w); delete it and download it again", err)
	}
	return readError(err)
}
