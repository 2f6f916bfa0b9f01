package pack

import (
	"encoding/binary"
	"os"
)

// partProgress is how far the writer of a file is. A pack's writer notes it in the first bytes of the .part, where the header goes in
// the end, for those who wait.
type partProgress struct{ done, total uint64 }

const progressMagic = "mp part\n"

func (p partProgress) write(f *os.File) error {
	le := binary.LittleEndian
	_, err := f.WriteAt(le.AppendUint64(le.AppendUint64([]byte(progressMagic), p.done), p.total), 0)
	return err
}

// readProgress is zero where the writer notes none.
func readProgress(path string) partProgress {
	f, err := os.Open(path + ".part")
	if err != nil {
		return partProgress{}
	}
	defer f.Close()
	var b [len(progressMagic) + 16]byte
	if _, err := f.ReadAt(b[:], 0); err != nil || string(b[:len(progressMagic)]) != progressMagic {
		return partProgress{}
	}
	le := binary.LittleEndian
	return partProgress{le.Uint64(b[len(progressMagic):]), le.Uint64(b[len(progressMagic)+8:])}
}
