package container

import (
	"bytes"
	"encoding/binary"
	"os"
	"sync"
)

// maxFieldBytes is the memory per image above which further fields of a shard go to a fieldFile.
const maxFieldBytes = 16

// fieldFile is an unlinked temporary file for the fields of shards, such as captions and URLs. The
// garbage collector closes it.
type fieldFile struct {
	mu   sync.Mutex
	file *os.File // nil until the first use
	size int64
}

// reserve returns a range of the file, or nil if none can be created.
func (f *fieldFile) reserve(size int64, create func() (*os.File, error)) (file *os.File, offset int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.file == nil {
		f.file, _ = create()
	}
	f.size += size
	return f.file, f.size - size
}

func (l textList) countBytes() int { return len(l.text) + 4*len(l.ends) }

// storeColumn returns a column whose values are on the disk or, if that fails, in memory.
func (d *Dataset) storeColumn(name string, values textList) column {
	count := len(values.ends)
	size := int64(values.countBytes())
	file, offset := d.fields.reserve(size, d.spools.createFile)
	encoded, _ := binary.Append(nil, binary.LittleEndian, values.ends) // integers always encode
	if _, err := file.WriteAt(append(encoded, values.text...), offset); err != nil {
		return newListColumn(name, count, values.at)
	}

	return column{name: name, forEach: func(wanted func(int) bool, visit func(int, string) error) error {
		b, err := appendAt(nil, file, offset, size)
		if err != nil {
			return err
		}
		loaded := textList{text: string(b[4*count:]), ends: make([]uint32, count)}
		if err := binary.Read(bytes.NewReader(b), binary.LittleEndian, loaded.ends); err != nil {
			return err
		}
		return newListColumn(name, count, loaded.at).forEach(wanted, visit)
	}}
}
