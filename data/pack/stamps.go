package pack

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path"

	"golang.org/x/sys/unix"

	"mp/data/layout"
	"mp/data/layout/naming"
)

const fileStampSize = 3 * 8

// fileStamp identifies the version of a source file.
type fileStamp struct {
	size  int64  // bytes, or -1 if the file changed or is missing
	times int64  // see fileStatus.stamp
	sum   uint64 // see contentChecksum; 0: unknown
}

func (f fileStamp) appendTo(b []byte) []byte {
	le := binary.LittleEndian
	return le.AppendUint64(le.AppendUint64(le.AppendUint64(b, uint64(f.size)), uint64(f.times)), f.sum)
}

func parseFileStamp(b []byte) fileStamp {
	le := binary.LittleEndian
	return fileStamp{size: int64(le.Uint64(b)), times: int64(le.Uint64(b[8:])), sum: le.Uint64(b[16:])}
}

// contentChecksum returns the CRC-32C of file, tagged so that it is never 0. It distinguishes
// versions of a file that have the same size.
func contentChecksum(file []byte) uint64 { return uint64(crc32c(file))<<1 | 1 }

// fileStatus is the result of statFile.
type fileStatus struct {
	size                int64 // bytes, or -1 if stat fails
	modTime, changeTime int64 // Unix time in ns
	mode                fs.FileMode
	isDeleted           bool // after any other failure, the file may still exist
}

func statFile(path string) fileStatus {
	var s unix.Stat_t
	err := unix.Stat(path, &s)
	for errors.Is(err, unix.EINTR) {
		err = unix.Stat(path, &s)
	}
	if err != nil {
		return fileStatus{size: -1, isDeleted: errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR)}
	}
	return fileStatus{size: s.Size, modTime: s.Mtim.Nano(), changeTime: s.Ctim.Nano(), mode: fs.FileMode(s.Mode).Perm()}
}

// stamp folds both times into one number, because an editor can restore only the modification time.
// For most files the two are equal, and the number is that time.
func (s fileStatus) stamp(sum uint64) fileStamp {
	return fileStamp{size: s.size, times: 2*s.changeTime - s.modTime, sum: sum}
}

// matches reports whether the file is untouched since it had a stamp, at the Unix time recordedAt in ns.
func (s fileStatus) matches(recorded fileStamp, recordedAt int64) bool {
	// Releases up to b4f0a12 recorded only the modification time.
	matchesReleased := s.size == recorded.size && s.modTime == recorded.times && s.changeTime <= recordedAt
	return s.stamp(recorded.sum) == recorded || matchesReleased
}

// maxConfusableRecords bounds the memory and time of findConfusable.
const maxConfusableRecords = 1 << 18

// findConfusable returns the records whose files differ from another of the same base name, size and times.
// Renaming folders can exchange such files, so only their content shows that they are unchanged.
func (p *Pack) findConfusable() map[int]bool {
	if p.Len() > maxConfusableRecords {
		return nil
	}

	type appearance struct {
		name        string
		size, times int64
	}
	stamps := p.readFileStamps()
	describe := func(i int) appearance { return appearance{path.Base(p.Name(i)), stamps[i].size, stamps[i].times} }

	sums := make(map[appearance]uint64, len(stamps))
	isShared := map[appearance]bool{}
	for i, stamp := range stamps {
		key := describe(i)
		if other, ok := sums[key]; ok && other != stamp.sum && stamp.size >= 0 {
			isShared[key] = true
		}
		sums[key] = stamp.sum
	}

	confusable := map[int]bool{}
	for i := 0; i < len(stamps) && len(isShared) > 0; i++ {
		if isShared[describe(i)] && naming.IsImageName(p.Name(i)) { // other names are rows of a container
			confusable[i] = true
		}
	}
	return confusable
}

// statCache is statFile for consecutive images, which share a file if they are in a container.
type statCache struct {
	path   string
	status fileStatus
}

func (c *statCache) stat(path string) fileStatus {
	if path != c.path || path == "" {
		c.path = path
		c.status = statFile(path)
	}
	return c.status
}

// areAllDeleted reports whether no file of images exists. Their pack then has no sources, and is not stale.
func areAllDeleted(images layout.List) bool {
	var stats statCache
	for i := range images.Len {
		if !stats.stat(images.Source(i).File()).isDeleted {
			return false
		}
	}
	return images.Len > 0
}

// stampReader reads the stamps of a pack's records from its manifest.
type stampReader struct {
	io.ReaderAt
	io.Closer
	offset int64 // of the first stamp
}

// openStamps returns nil unless the pack has a valid manifest.
func (p *Pack) openStamps() *stampReader {
	if p.restoredStamps != nil {
		var b []byte
		for _, stamp := range p.restoredStamps {
			b = stamp.appendTo(b)
		}
		return &stampReader{ReaderAt: bytes.NewReader(b), Closer: io.NopCloser(nil)}
	}
	if p.manifest.createdAt == 0 || p.manifest.count != p.h.count {
		return nil
	}
	f, err := os.Open(manifestPath(p.path))
	if err != nil {
		return nil
	}

	size := int64(fileStampSize * p.Len())
	end, seekErr := f.Seek(-crc32.Size, io.SeekEnd)
	wanted, readErr := io.ReadAll(f)
	hash := make([]byte, sha256.Size)
	_, hashErr := f.ReadAt(hash, int64(len(manifestMagic))+8)
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	_, sumErr := io.Copy(sum, io.NewSectionReader(f, end-size, size))

	isIntact := bytes.Equal(wanted, binary.LittleEndian.AppendUint32(nil, sum.Sum32()))
	if errors.Join(seekErr, readErr, hashErr, sumErr) != nil || !isIntact || !bytes.Equal(hash, p.h.hash[:]) {
		f.Close()
		return nil
	}
	return &stampReader{ReaderAt: f, Closer: f, offset: end - size}
}

// read returns count stamps. They are zero, and so match no file, if r is nil or reading fails.
func (r *stampReader) read(first, count int) []fileStamp {
	stamps := make([]fileStamp, count)
	if r == nil {
		return stamps
	}

	b := make([]byte, fileStampSize*count)
	n, _ := r.ReadAt(b, r.offset+int64(fileStampSize*first))
	for i := range n / fileStampSize {
		stamps[i] = parseFileStamp(b[i*fileStampSize:])
	}
	return stamps
}

// readFileStamps returns the stamp of each record's source file, or nil without a valid manifest.
func (p *Pack) readFileStamps() []fileStamp {
	r := p.openStamps()
	if r == nil {
		return nil
	}
	defer r.Close()
	return r.read(0, p.Len())
}
