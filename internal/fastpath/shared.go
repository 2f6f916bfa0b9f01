package fastpath

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Variable names the environment variable that holds the descriptor of an inherited journal.
const Variable = "MPTRAINER_FAST_PATHS"

const recordSize = int(unsafe.Sizeof(record{}))

// NewFile returns an empty journal in anonymous memory, which a supervisor passes to each
// process that it starts for one worker.
func NewFile() (*os.File, error) {
	fd, err := unix.MemfdCreate("mp-fast-paths", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create the journal of fast paths: %w", err)
	}
	f := os.NewFile(uintptr(fd), "journal of fast paths")
	if err := f.Truncate(int64(recordSize)); err != nil {
		f.Close()
		return nil, fmt.Errorf("create the journal of fast paths: %w", err)
	}
	return f, nil
}

// TakeStuckCall returns, once, which call made the journal's last process exit by exceeding its
// deadline, or "" if none did. That process must have exited.
func TakeStuckCall(journal *os.File) string {
	var r record
	takeField(journal, unsafe.Offsetof(r.stuck), &r.stuck)
	return string(bytes.TrimRight(r.stuck[:], "\x00"))
}

// TakeDeviceFailure returns, once, the arguments with which the journal's last process called FailDevice, or ""
// if it did not. That process must have exited.
func TakeDeviceFailure(journal *os.File) (cause string, isHardware bool) {
	var r record
	takeField(journal, unsafe.Offsetof(r.failure), &r.failure)
	return string(bytes.TrimRight(r.failure.cause[:], "\x00")), r.failure.isHardware
}

// takeField reads a field of the record at offset, and zeroes it in the journal. After an error the field is zero.
func takeField[T any](journal *os.File, offset uintptr, field *T) {
	memory := unsafe.Slice((*byte)(unsafe.Pointer(field)), unsafe.Sizeof(*field))
	_, err := journal.ReadAt(memory, int64(offset))
	if err == nil {
		_, err = journal.WriteAt(make([]byte, len(memory)), int64(offset))
	}
	if err != nil {
		clear(memory)
	}
}

// Inherit opens the journal whose descriptor is the value of Variable. The descriptor stays open,
// because a worker may execute itself again. Without a valid one it returns a new journal.
func Inherit(descriptor string) *Journal {
	fd, err := strconv.Atoi(descriptor)
	var info unix.Stat_t
	if err != nil || unix.Fstat(fd, &info) != nil || info.Size != int64(recordSize) {
		return New()
	}
	memory, err := unix.Mmap(fd, 0, recordSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return New()
	}
	j := &Journal{inherited: true, record: (*record)(unsafe.Pointer(unsafe.SliceData(memory)))}
	j.countCrashes()
	return j
}
