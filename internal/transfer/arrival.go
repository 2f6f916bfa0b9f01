package transfer

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// ArrivalPiece is the number of bytes of a piece of an Arrival; the last one may have fewer.
const ArrivalPiece = 8 << 20

// Arrival is a file that arrives in pieces, in any order and from several places. Pieces that have arrived are kept for the next try, also after a
// power cut: what is wrong by then is fetched again. The file appears under its name when it is whole. Put may be called from any goroutine.
type Arrival struct {
	path  string
	size  int64
	part  *Partial // written by piece, so its offset and checksum are not used
	notes *os.File // PATH.part.pieces: what file it is, then noteBytes for each piece

	mu   sync.Mutex // guards what follows
	here []bool
	left int
}

const (
	notesHead = sha256.Size + 8
	noteBytes = 8 // the piece's CRC-32C, and 1 once it is here
)

// OpenArrival begins to take a file in, or goes on with what is here of the same one. id says which file it is. Call Close or Complete.
func OpenArrival(path string, size int64, id [sha256.Size]byte) (*Arrival, error) {
	part, err := Open(path)
	if err != nil {
		return nil, err
	}
	a := &Arrival{path: path, size: size, part: part, here: make([]bool, (size+ArrivalPiece-1)/ArrivalPiece)}
	a.left = len(a.here)
	if a.notes, err = os.OpenFile(path+".part.pieces", os.O_RDWR|os.O_CREATE, 0o644); err != nil {
		part.Close()
		return nil, fmt.Errorf("write %s: %w", path, err)
	}
	if err := a.begin(id); err != nil {
		a.Close()
		return nil, fmt.Errorf("write %s: %w", path, err)
	}
	return a, nil
}

// begin looks at what an earlier try has left.
func (a *Arrival) begin(id [sha256.Size]byte) error {
	head := binary.LittleEndian.AppendUint64(id[:], uint64(a.size))
	notes := make([]byte, notesHead+noteBytes*len(a.here))
	if n, _ := a.notes.ReadAt(notes, 0); n < len(notes) || !bytes.Equal(notes[:notesHead], head) {
		return a.anew(head)
	}
	room := make([]byte, min(ArrivalPiece, a.size))
	for i := range a.here {
		note := notes[notesHead+noteBytes*i:][:noteBytes]
		if note[4] != 1 {
			continue
		}
		from, to := a.Bounds(i)
		b := room[:to-from]
		if n, _ := a.part.File.ReadAt(b, from); n == len(b) && crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) == binary.LittleEndian.Uint32(note) {
			a.here[i] = true
			a.left--
		}
	}
	return a.reserve()
}

// anew forgets what there is.
func (a *Arrival) anew(head []byte) error {
	if err := errors.Join(a.notes.Truncate(0), a.part.Reset()); err != nil {
		return err
	}
	if err := a.reserve(); err != nil {
		return err
	}
	if err := a.notes.Truncate(int64(notesHead + noteBytes*len(a.here))); err != nil {
		return err
	}
	_, err := a.notes.WriteAt(head, 0)
	return err
}

// reserve takes the whole file's space, so that a full disk is found at once.
func (a *Arrival) reserve() error {
	err := unix.Fallocate(int(a.part.File.Fd()), 0, 0, a.size)
	if errors.Is(err, unix.EOPNOTSUPP) {
		return a.part.File.Truncate(a.size)
	}
	return err
}

// Bounds are the bytes [from, to) of a piece.
func (a *Arrival) Bounds(piece int) (from, to int64) {
	from = int64(piece) * ArrivalPiece
	return from, min(from+ArrivalPiece, a.size)
}

// Missing are the pieces that are not here.
func (a *Arrival) Missing() []int {
	a.mu.Lock()
	defer a.mu.Unlock()
	var out []int
	for i, here := range a.here {
		if !here {
			out = append(out, i)
		}
	}
	return out
}

// Put takes a piece in. It must be right: it is not looked at again in this try.
func (a *Arrival) Put(piece int, b []byte) error {
	from, to := a.Bounds(piece)
	if int64(len(b)) != to-from {
		return fmt.Errorf("piece %d of %s has %d bytes, not %d", piece, a.path, len(b), to-from)
	}
	if _, err := a.part.File.WriteAt(b, from); err != nil {
		return fmt.Errorf("write %s: %w", a.path, err)
	}
	note := binary.LittleEndian.AppendUint32(nil, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
	if _, err := a.notes.WriteAt(append(note, 1, 0, 0, 0), int64(notesHead+noteBytes*piece)); err != nil {
		return fmt.Errorf("write %s: %w", a.path, err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.here[piece] {
		a.here[piece] = true
		a.left--
	}
	return nil
}

// Complete gives the file its name, if right says that it is.
func (a *Arrival) Complete(right func(path string) error) error {
	if missing := a.Missing(); len(missing) > 0 {
		a.Close()
		return fmt.Errorf("write %s: %d of %d pieces are missing", a.path, len(missing), len(a.here))
	}
	err := right(a.part.File.Name())
	a.notes.Close()
	os.Remove(a.notes.Name())
	if err != nil {
		a.part.Discard()
		return err
	}
	return a.part.Commit()
}

// Close keeps what has arrived.
func (a *Arrival) Close() error {
	return errors.Join(a.notes.Close(), a.part.Close())
}
