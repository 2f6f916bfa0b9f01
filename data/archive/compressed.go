package archive

import (
	"bufio"
	"io"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
)

// Magic numbers of compressed files and zip archives.
const (
	gzipMagic     = "\x1f\x8b"
	xzMagic       = "\xfd7zXZ\x00"
	zstdMagic     = "\x28\xb5\x2f\xfd"
	zipMagic      = "PK\x03\x04"
	emptyZipMagic = "PK\x05\x06"
)

// Decompress returns a file's content, decompressed if necessary. The caller must call end after reading it.
func Decompress(r *bufio.Reader) (plain io.Reader, end func(), err error) {
	head, _ := r.Peek(len(xzMagic))
	hasPrefix := func(magic string) bool { return len(head) >= len(magic) && string(head[:len(magic)]) == magic }
	end = func() {}
	switch {
	case hasPrefix(gzipMagic):
		plain, err = gzip.NewReader(r)
	case hasPrefix(xzMagic):
		plain, err = xz.NewReader(r)
	case hasPrefix(zstdMagic):
		var z *zstd.Decoder
		if z, err = zstd.NewReader(r, zstd.WithDecoderMaxMemory(1<<30), zstd.WithDecoderMaxWindow(1<<30)); err == nil {
			plain = z
			end = z.Close
		}
	default:
		plain = r
	}
	return plain, end, err
}
