package rpc

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// slotSize is the size of a slot, the shared memory for one chunk, in bytes.
const slotSize = 512 << 10

// shmBuffer is shared memory that one member writes and another reads. It is divided into slots for
// chunks in flight. As a sealed memfd, it has no name that could outlive the process and cannot
// shrink while it is mapped.
type shmBuffer struct {
	fd        int
	mem       []byte
	nonce     []byte
	slotBytes int // in bytes
}

// Layout of a shmBuffer: the nonce comes first, and the slots start on the second page.
const (
	nonceSize   = 16
	slotsOffset = 4096
)

// shmHandle identifies a shmBuffer by process ID and file descriptor. It is sent in hello, a stream's
// first frame, so its field names are part of the wire format. A process of another user or PID
// namespace cannot open it.
type shmHandle struct {
	Process, File int
	Nonce         []byte
	Size          int
}

// newShmBuffer creates a buffer with n slots of the given size in bytes.
func newShmBuffer(n, slot int) (*shmBuffer, error) {
	file, err := unix.MemfdCreate("mp-ring", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		return nil, fmt.Errorf("create shared memory: %w", err)
	}
	b := &shmBuffer{fd: file, slotBytes: slot, nonce: make([]byte, nonceSize)}
	rand.Read(b.nonce)
	size := slotsOffset + n*slot
	if err = unix.Ftruncate(file, int64(size)); err == nil {
		_, err = unix.FcntlInt(uintptr(file), unix.F_ADD_SEALS, unix.F_SEAL_SHRINK|unix.F_SEAL_GROW|unix.F_SEAL_SEAL)
	}
	if err == nil {
		b.mem, err = unix.Mmap(file, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	if err != nil {
		unix.Close(file)
		return nil, fmt.Errorf("share %d bytes of memory: %w", size, err)
	}
	copy(b.mem, b.nonce)
	return b, nil
}

func (b *shmBuffer) handle() *shmHandle {
	return &shmHandle{Process: os.Getpid(), File: b.fd, Nonce: b.nonce, Size: len(b.mem)}
}

func (b *shmBuffer) close() {
	unix.Munmap(b.mem)
	unix.Close(b.fd)
}

// slotPool allocates the slots of a shmBuffer. The reader releases them in the order in which they
// were sent.
type slotPool struct {
	*shmBuffer
	group    *group
	free     []int         // stack: the most recently used slot is the most likely to be in cache
	sent     []int         // oldest first
	released chan struct{} // one token per slot that the reader has released
}

func newSlotPool(g *group, n int) (*slotPool, error) {
	b, err := newShmBuffer(n, slotSize)
	if err != nil {
		return nil, err
	}
	s := &slotPool{shmBuffer: b, group: g, released: make(chan struct{}, n)}
	for i := range n {
		s.free = append(s.free, i)
	}
	return s, nil
}

// acquire blocks until a slot is free, and returns its memory and its offset in the buffer. It fails
// if the group, this member's ring, breaks first.
func (s *slotPool) acquire(length int) ([]byte, uint64, error) {
	for {
		select {
		case <-s.released:
			s.free = append(s.free, s.sent[0])
			s.sent = s.sent[1:]
			continue
		default:
		}
		if len(s.free) > 0 {
			break
		}
		select {
		case <-s.released:
			s.free = append(s.free, s.sent[0])
			s.sent = s.sent[1:]
		case <-s.group.done:
			return nil, 0, s.group.waitErr()
		}
	}
	i := s.free[len(s.free)-1]
	s.free = s.free[:len(s.free)-1]
	s.sent = append(s.sent, i)
	offset := slotsOffset + i*s.slotBytes
	return s.mem[offset:][:length], uint64(offset), nil
}

// release returns the n oldest slots to the pool. It reports false if that exceeds the pool's size.
func (s *slotPool) release(n uint64) bool {
	for ; n > 0; n-- {
		select {
		case s.released <- struct{}{}:
		default:
			return false
		}
	}
	return true
}

// mmap maps another process's buffer. The caller must unmap it with unix.Munmap.
func (o *shmHandle) mmap(access, protection int) ([]byte, error) {
	if o.Size <= slotsOffset || len(o.Nonce) != nonceSize {
		return nil, errors.New("invalid shared memory offer")
	}
	path := fmt.Sprintf("/proc/%d/fd/%d", o.Process, o.File)
	file, err := unix.Open(path, access|unix.O_CLOEXEC|unix.O_NONBLOCK, 0) // O_NONBLOCK: opening a pipe would otherwise block
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	defer unix.Close(file)
	var stat unix.Stat_t
	if err := unix.Fstat(file, &stat); err != nil || stat.Size != int64(o.Size) {
		return nil, fmt.Errorf("%s has %d bytes, not %d: %w", path, stat.Size, o.Size, os.ErrInvalid)
	}
	if seals, err := unix.FcntlInt(uintptr(file), unix.F_GET_SEALS, 0); err != nil || seals&unix.F_SEAL_SHRINK == 0 {
		return nil, fmt.Errorf("%s is not sealed against shrinking: %w", path, os.ErrInvalid)
	}
	mem, err := unix.Mmap(file, 0, o.Size, protection, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map %s: %w", path, err)
	}
	if !bytes.Equal(mem[:nonceSize], o.Nonce) { // the PID belongs to another process on this machine or in this container
		unix.Munmap(mem)
		return nil, fmt.Errorf("%s has the wrong nonce: %w", path, os.ErrInvalid)
	}
	return mem, nil
}
