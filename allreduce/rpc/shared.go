package rpc

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// slotSize is the size of a slot in bytes.
const slotSize = 512 << 10

// An outbox is memory that a member writes and another one reads: a few slots that hold pieces on their way. It
// has no name that could outlive its process, and cannot shrink under its reader.
type outbox struct {
	file  int
	mem   []byte
	nonce []byte
	slot  int // bytes
}

// The nonce stands at the beginning, the slots after a page.
const (
	nonceSize   = 16
	slotsOffset = 4096
)

// offer is how the neighbour finds an outbox: a file that a process has open. It goes into the handshake. Another user's process, or
// one of a container that sees other processes, cannot open it.
type offer struct {
	Process, File int
	Nonce         []byte
	Size          int
}

// newOutbox makes an outbox of n slots.
func newOutbox(n, slot int) (*outbox, error) {
	file, err := unix.MemfdCreate("mp-ring", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		return nil, fmt.Errorf("make shared memory: %w", err)
	}
	o := &outbox{file: file, slot: slot, nonce: make([]byte, nonceSize)}
	rand.Read(o.nonce)
	size := slotsOffset + n*slot
	if err = unix.Ftruncate(file, int64(size)); err == nil {
		_, err = unix.FcntlInt(uintptr(file), unix.F_ADD_SEALS, unix.F_SEAL_SHRINK|unix.F_SEAL_GROW|unix.F_SEAL_SEAL)
	}
	if err == nil {
		o.mem, err = unix.Mmap(file, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	if err != nil {
		unix.Close(file)
		return nil, fmt.Errorf("share %d bytes of memory: %w", size, err)
	}
	copy(o.mem, o.nonce)
	return o, nil
}

func (o *outbox) offer() *offer {
	return &offer{Process: os.Getpid(), File: o.file, Nonce: o.nonce, Size: len(o.mem)}
}

func (o *outbox) close() {
	unix.Munmap(o.mem)
	unix.Close(o.file)
}

// slots keeps account of an outbox's slots: their reader frees them in the order in which they were sent.
type slots struct {
	*outbox
	group *group
	free  []int         // the one used last is used next, since it is most likely in a cache
	sent  []int         // in order
	back  chan struct{} // a token for each that the reader has released
}

func newSlots(g *group, n int) (*slots, error) {
	o, err := newOutbox(n, slotSize)
	if err != nil {
		return nil, err
	}
	s := &slots{outbox: o, group: g, back: make(chan struct{}, n)}
	for i := range n {
		s.free = append(s.free, i)
	}
	return s, nil
}

// acquire returns a free slot's memory and its place, and waits until there is one.
func (s *slots) acquire(length int) ([]byte, uint64, error) {
	for {
		select {
		case <-s.back:
			s.free, s.sent = append(s.free, s.sent[0]), s.sent[1:]
			continue
		default:
		}
		if len(s.free) > 0 {
			break
		}
		select {
		case <-s.back:
			s.free, s.sent = append(s.free, s.sent[0]), s.sent[1:]
		case <-s.group.done:
			return nil, 0, s.group.failed()
		}
	}
	i := s.free[len(s.free)-1]
	s.free, s.sent = s.free[:len(s.free)-1], append(s.sent, i)
	at := slotsOffset + i*s.slot
	return s.mem[at:][:length], uint64(at), nil
}

// release takes back the n slots that were sent first; false: so many were not.
func (s *slots) release(n uint64) bool {
	for ; n > 0; n-- {
		select {
		case s.back <- struct{}{}:
		default:
			return false
		}
	}
	return true
}

// open maps what another process offers. Unmap it with unix.Munmap.
func (f *offer) open(access, protection int) ([]byte, error) {
	if f.Size <= slotsOffset || len(f.Nonce) != nonceSize {
		return nil, errors.New("invalid shared memory offer")
	}
	path := fmt.Sprintf("/proc/%d/fd/%d", f.Process, f.File)
	file, err := unix.Open(path, access|unix.O_CLOEXEC|unix.O_NONBLOCK, 0) // a pipe would wait for its writer
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	defer unix.Close(file)
	var stat unix.Stat_t
	if err := unix.Fstat(file, &stat); err != nil || stat.Size != int64(f.Size) {
		return nil, fmt.Errorf("%s has %d bytes, not %d: %w", path, stat.Size, f.Size, os.ErrInvalid)
	}
	if seals, err := unix.FcntlInt(uintptr(file), unix.F_GET_SEALS, 0); err != nil || seals&unix.F_SEAL_SHRINK == 0 {
		return nil, fmt.Errorf("%s could shrink: %w", path, os.ErrInvalid)
	}
	mem, err := unix.Mmap(file, 0, f.Size, protection, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map %s: %w", path, err)
	}
	if !bytes.Equal(mem[:nonceSize], f.Nonce) { // another machine's or container's process of that number
		unix.Munmap(mem)
		return nil, fmt.Errorf("%s is not what was offered: %w", path, os.ErrInvalid)
	}
	return mem, nil
}
