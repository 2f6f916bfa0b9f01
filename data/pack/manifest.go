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

// A pack's bytes depend only on what its images show and are called. Of which files it was made lies in a file beside it,
// PACK.made, so that a later opening finds out which of them have changed. It is little-endian:
//
//	magic, version (uint32), version of the decoder (uint32), hash of the pack (32 bytes), time of packing (int64, ns)
//	number of images (uint64), of files known to have changed since, of files left out, bytes of these (uint32 each)
//	each file left out: label (int32), size, time and sum as below, lengths of name and reason (uint32), both
//	CRC-32C of all before
//	each image's file: size in bytes (int64), time of its last change (int64, ns), sum of its content (uint64)
//	CRC-32C of these
//
// A pack whose .made is missing, damaged or another pack's is compared by its own time.
const (
	madeMagic   = "\x89mpMADE\n"
	madeVersion = 1
	madeHeader  = len(madeMagic) + 4 + 4 + sha256.Size + 8 + 8 + 4 + 4 + 4
	fileBytes   = 3 * 8

	// decoderVersion changes whenever the same file gives other pixels than before: then none are taken from an older pack.
	decoderVersion = 1
)

// packedFile tells whether a file is still the one that was packed.
type packedFile struct {
	size, time int64  // in bytes; of the last change, in ns since 1970. Size -1: it has changed since
	sum        uint64 // of its content: its CRC-32C and a bit; 0: not known
}

// made is of which files a pack was made.
type made struct {
	decoder uint32
	hash    [sha256.Size]byte
	at      int64  // ns since 1970; 0: not known
	changed uint32 // images whose files were found to have changed since
	skipped []Skipped
	files   []packedFile // of each record; readMade leaves them on the disk
	count   uint64
}

func madePath(pack string) string { return pack + ".made" }

// encode returns the file.
func (m *made) encode() []byte {
	le := binary.LittleEndian
	var skipped []byte
	for _, s := range m.skipped {
		skipped = s.file.append(le.AppendUint32(skipped, uint32(s.Label)))
		skipped = le.AppendUint32(le.AppendUint32(skipped, uint32(len(s.Name))), uint32(len(s.Why)))
		skipped = append(append(skipped, s.Name...), s.Why...)
	}
	b := make([]byte, 0, madeHeader+len(skipped)+4+fileBytes*len(m.files)+4)
	b = append(b, madeMagic...)
	b = le.AppendUint32(le.AppendUint32(b, madeVersion), m.decoder)
	b = append(b, m.hash[:]...)
	b = le.AppendUint64(le.AppendUint64(b, uint64(m.at)), uint64(len(m.files)))
	b = le.AppendUint32(le.AppendUint32(le.AppendUint32(b, m.changed), uint32(len(m.skipped))), uint32(len(skipped)))
	b = append(b, skipped...)
	b = le.AppendUint32(b, packSum(b))
	files := len(b)
	for _, f := range m.files {
		b = f.append(b)
	}
	return le.AppendUint32(b, packSum(b[files:]))
}

func (f packedFile) append(b []byte) []byte {
	le := binary.LittleEndian
	return le.AppendUint64(le.AppendUint64(le.AppendUint64(b, uint64(f.size)), uint64(f.time)), f.sum)
}

func parsePackedFile(b []byte) packedFile {
	le := binary.LittleEndian
	return packedFile{size: int64(le.Uint64(b)), time: int64(le.Uint64(b[8:])), sum: le.Uint64(b[16:])}
}

// errNotMade says that a file is no .made of the pack.
var errNotMade = errors.New("not what the pack was made of")

// readMade returns what is known of the pack's files but for the list of those that it holds. Nothing is known without a .made.
func readMade(pack string, hash [sha256.Size]byte) made {
	f, err := os.Open(madePath(pack))
	if err != nil {
		return made{}
	}
	defer f.Close()
	head := make([]byte, madeHeader)
	if _, err := f.ReadAt(head, 0); err != nil {
		return made{}
	}
	size := binary.LittleEndian.Uint32(head[madeHeader-4:])
	if info, err := f.Stat(); err != nil || int64(size) > info.Size() {
		return made{}
	}
	whole := make([]byte, madeHeader+int(size)+4)
	if _, err := f.ReadAt(whole, 0); err != nil {
		return made{}
	}
	m, err := parseMade(whole)
	if err != nil || m.hash != hash {
		return made{}
	}
	return m
}

// parseMade reads the part before the files of the images.
func parseMade(b []byte) (m made, err error) {
	le := binary.LittleEndian
	if len(b) < madeHeader+4 || string(b[:len(madeMagic)]) != madeMagic || packSum(b[:len(b)-4]) != le.Uint32(b[len(b)-4:]) {
		return m, errNotMade
	}
	b = b[len(madeMagic) : len(b)-4]
	if le.Uint32(b) != madeVersion {
		return m, errNotMade
	}
	m.decoder = le.Uint32(b[4:])
	b = b[8+copy(m.hash[:], b[8:]):]
	m.at, m.count = int64(le.Uint64(b)), le.Uint64(b[8:])
	m.changed = le.Uint32(b[16:])
	left, b := le.Uint32(b[20:]), b[28:]
	for range left {
		const fixed = 4 + fileBytes + 8
		if len(b) < fixed {
			return m, errNotMade
		}
		s := Skipped{Label: int32(le.Uint32(b)), file: parsePackedFile(b[4:])}
		name, why := uint64(le.Uint32(b[fixed-8:])), uint64(le.Uint32(b[fixed-4:]))
		if b = b[fixed:]; name+why > uint64(len(b)) {
			return m, errNotMade
		}
		s.Name, s.Why, b = string(b[:name]), string(b[name:name+why]), b[name+why:]
		m.skipped = append(m.skipped, s)
	}
	return m, nil
}

// readFiles returns the file of each record, or nil where that is not known.
func (p *Pack) readFiles() []packedFile {
	if p.made.at == 0 || p.made.count != p.h.count {
		return nil
	}
	b, err := os.ReadFile(madePath(p.path))
	size := fileBytes*p.Len() + 4
	if err != nil || len(b) < madeHeader+size || !bytes.Equal(b[len(madeMagic)+8:][:sha256.Size], p.h.hash[:]) {
		return nil
	}
	b = b[len(b)-size:]
	if packSum(b[:size-4]) != binary.LittleEndian.Uint32(b[size-4:]) {
		return nil
	}
	files := make([]packedFile, p.Len())
	for i := range files {
		files[i] = parsePackedFile(b[i*fileBytes:])
	}
	return files
}

// writeMade writes m beside the pack.
func writeMade(pack string, m made) error {
	if err := atomicfile.Write(madePath(pack), m.encode(), 0o644); err != nil {
		return fmt.Errorf("write the file list of %s: %w", pack, err)
	}
	return nil
}

// contentSum is the sum in a packedFile. It tells a file from its own older version of the same size.
func contentSum(file []byte) uint64 { return uint64(packSum(file))<<1 | 1 }

// fileNow returns size and time of a file; it is not there where the size is -1.
func fileNow(path string) packedFile {
	var s unix.Stat_t
	err := unix.Stat(path, &s)
	for errors.Is(err, unix.EINTR) {
		err = unix.Stat(path, &s)
	}
	if err != nil {
		return packedFile{size: -1}
	}
	return packedFile{size: s.Size, time: s.Mtim.Nano()}
}

// Made is when the pack was made: the zero time where that is not known.
func (p *Pack) Made() time.Time {
	if p.made.at != 0 {
		return time.Unix(0, p.made.at)
	}
	if p.file != nil {
		if info, err := p.file.Stat(); err == nil {
			return info.ModTime()
		}
	}
	return time.Time{}
}
