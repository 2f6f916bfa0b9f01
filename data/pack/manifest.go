package pack

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"mp/internal/atomicfile"
)

// A pack's bytes depend only on the pixels, names and labels of its images. A separate manifest,
// PACK.made, records the source files, so that Packs.Open can detect changes. It is little-endian:
//
//	magic, version (uint32), decoder version (uint32), pack hash (32 bytes), creation time (int64, ns)
//	number of images (uint64)
//	number of changed files, number of skipped files, size of the skip list in bytes (uint32 each)
//	per skipped file: label (int32), stamp, lengths of name and reason (uint32 each), name, reason
//	CRC-32C of all of the above
//	per image, a stamp: size in bytes (int64), modification time (int64, ns), checksum (uint64)
//	CRC-32C of the stamps
//
// If the manifest is missing, damaged or belongs to another pack, the source files are compared with
// the pack's modification time.
const (
	manifestMagic      = "\x89mpMADE\n"
	manifestVersion    = 1
	manifestHeaderSize = len(manifestMagic) + 4 + 4 + sha256.Size + 8 + 8 + 4 + 4 + 4
	fileStampSize      = 3 * 8

	// decoderVersion must change whenever a file decodes to different pixels. That prevents reusing
	// the records of older packs.
	decoderVersion = 1
)

// fileStamp identifies the version of a source file.
type fileStamp struct {
	size, modTime int64  // bytes, or -1 if the file changed or is missing; Unix time in ns
	sum           uint64 // see contentChecksum; 0: unknown
}

// manifest records the source files of a pack.
type manifest struct {
	decoder   uint32            // decoderVersion at the time of packing
	hash      [sha256.Size]byte // of the pack
	createdAt int64             // Unix time in ns; 0: unknown
	changed   uint32            // number of source files known to have changed since createdAt
	skipped   []Skipped         // unusable images that were omitted from the pack
	files     []fileStamp       // one per record; readManifest does not load them
	count     uint64            // number of images
}

func manifestPath(pack string) string { return pack + ".made" }

// encode returns the content of the manifest file.
func (m *manifest) encode() []byte {
	le := binary.LittleEndian
	var skipped []byte
	for _, s := range m.skipped {
		skipped = s.file.appendTo(le.AppendUint32(skipped, uint32(s.Label)))
		skipped = le.AppendUint32(le.AppendUint32(skipped, uint32(len(s.Name))), uint32(len(s.Reason)))
		skipped = append(append(skipped, s.Name...), s.Reason...)
	}
	b := make([]byte, 0, manifestHeaderSize+len(skipped)+4+fileStampSize*len(m.files)+4)
	b = append(b, manifestMagic...)
	b = le.AppendUint32(le.AppendUint32(b, manifestVersion), m.decoder)
	b = append(b, m.hash[:]...)
	b = le.AppendUint64(le.AppendUint64(b, uint64(m.createdAt)), uint64(len(m.files)))
	b = le.AppendUint32(le.AppendUint32(le.AppendUint32(b, m.changed), uint32(len(m.skipped))), uint32(len(skipped)))
	b = append(b, skipped...)
	b = le.AppendUint32(b, crc32c(b))
	files := len(b)
	for _, f := range m.files {
		b = f.appendTo(b)
	}
	return le.AppendUint32(b, crc32c(b[files:]))
}

func (f fileStamp) appendTo(b []byte) []byte {
	le := binary.LittleEndian
	return le.AppendUint64(le.AppendUint64(le.AppendUint64(b, uint64(f.size)), uint64(f.modTime)), f.sum)
}

func parseFileStamp(b []byte) fileStamp {
	le := binary.LittleEndian
	return fileStamp{size: int64(le.Uint64(b)), modTime: int64(le.Uint64(b[8:])), sum: le.Uint64(b[16:])}
}

// errBadManifest is returned by parseManifest for a damaged or unsupported manifest.
var errBadManifest = errors.New("invalid pack manifest")

// readManifest reads a pack's manifest, except for the per-record stamps. It returns the zero
// manifest if the file is missing, damaged or has another hash.
func readManifest(pack string, hash [sha256.Size]byte) manifest {
	f, err := os.Open(manifestPath(pack))
	if err != nil {
		return manifest{}
	}
	defer f.Close()
	head := make([]byte, manifestHeaderSize)
	if _, err := f.ReadAt(head, 0); err != nil {
		return manifest{}
	}
	size := binary.LittleEndian.Uint32(head[manifestHeaderSize-4:])
	if info, err := f.Stat(); err != nil || int64(size) > info.Size() {
		return manifest{}
	}
	prefix := make([]byte, manifestHeaderSize+int(size)+4)
	if _, err := f.ReadAt(prefix, 0); err != nil {
		return manifest{}
	}
	m, err := parseManifest(prefix)
	if err != nil || m.hash != hash {
		return manifest{}
	}
	return m
}

// parseManifest decodes a manifest up to the per-record stamps.
func parseManifest(b []byte) (m manifest, err error) {
	le := binary.LittleEndian
	if len(b) < manifestHeaderSize+4 || string(b[:len(manifestMagic)]) != manifestMagic || crc32c(b[:len(b)-4]) != le.Uint32(b[len(b)-4:]) {
		return m, errBadManifest
	}
	b = b[len(manifestMagic) : len(b)-4]
	if le.Uint32(b) != manifestVersion {
		return m, errBadManifest
	}
	m.decoder = le.Uint32(b[4:])
	b = b[8+copy(m.hash[:], b[8:]):]
	m.createdAt, m.count = int64(le.Uint64(b)), le.Uint64(b[8:])
	m.changed = le.Uint32(b[16:])
	numSkipped, b := le.Uint32(b[20:]), b[28:]
	for range numSkipped {
		const fixed = 4 + fileStampSize + 8
		if len(b) < fixed {
			return m, errBadManifest
		}
		s := Skipped{Label: int32(le.Uint32(b)), file: parseFileStamp(b[4:])}
		nameLen, reasonLen := uint64(le.Uint32(b[fixed-8:])), uint64(le.Uint32(b[fixed-4:]))
		if b = b[fixed:]; nameLen+reasonLen > uint64(len(b)) {
			return m, errBadManifest
		}
		s.Name, s.Reason, b = string(b[:nameLen]), string(b[nameLen:nameLen+reasonLen]), b[nameLen+reasonLen:]
		m.skipped = append(m.skipped, s)
	}
	return m, nil
}

// readFileStamps returns the stamp of each record's source file, or nil if there is no valid
// manifest that matches the pack's header, p.h.
func (p *Pack) readFileStamps() []fileStamp {
	if p.manifest.createdAt == 0 || p.manifest.count != p.h.count {
		return nil
	}
	b, err := os.ReadFile(manifestPath(p.path))
	size := fileStampSize*p.Len() + 4
	if err != nil || len(b) < manifestHeaderSize+size || !bytes.Equal(b[len(manifestMagic)+8:][:sha256.Size], p.h.hash[:]) {
		return nil
	}
	b = b[len(b)-size:]
	if crc32c(b[:size-4]) != binary.LittleEndian.Uint32(b[size-4:]) {
		return nil
	}
	files := make([]fileStamp, p.Len())
	for i := range files {
		files[i] = parseFileStamp(b[i*fileStampSize:])
	}
	return files
}

// writeManifest atomically writes m next to the pack.
func writeManifest(pack string, m manifest) error {
	if err := atomicfile.Write(manifestPath(pack), m.encode(), 0o644); err != nil {
		return fmt.Errorf("write the file list of %s: %w", pack, err)
	}
	return nil
}

// contentChecksum returns the CRC-32C of file, tagged so that it is never 0. It distinguishes
// versions of a file that have the same size.
func contentChecksum(file []byte) uint64 { return uint64(crc32c(file))<<1 | 1 }

// statFile returns a file's size and modification time. The size is -1 if stat fails.
func statFile(path string) fileStamp {
	var s unix.Stat_t
	err := unix.Stat(path, &s)
	for errors.Is(err, unix.EINTR) {
		err = unix.Stat(path, &s)
	}
	if err != nil {
		return fileStamp{size: -1}
	}
	return fileStamp{size: s.Size, modTime: s.Mtim.Nano()}
}

// statCache is statFile for consecutive images, which share a file if they are in a container.
type statCache struct {
	path  string
	stamp fileStamp
}

func (c *statCache) stat(path string) fileStamp {
	if path != c.path || path == "" {
		c.path, c.stamp = path, statFile(path)
	}
	return c.stamp
}

// CreatedAt returns the time at which the pack was built, or the zero time if it is unknown.
func (p *Pack) CreatedAt() time.Time {
	if p.manifest.createdAt != 0 {
		return time.Unix(0, p.manifest.createdAt)
	}
	if p.file != nil {
		if info, err := p.file.Stat(); err == nil {
			return info.ModTime()
		}
	}
	return time.Time{}
}
