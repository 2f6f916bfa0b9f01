package sequences

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"mp/internal/process"
)

// This file makes a child's writes and fsyncs fail, without root and without hooks in mp: the child installs a
// seccomp filter, and the kernel lets the test decide each of these calls. See seccomp_unotify(2).

// faultyDiskEnv makes a child install the filter, and send its listener through file descriptor 3.
const faultyDiskEnv = "SEQUENCES_TEST_FAULTY_DISK"

// faultKind is the way in which a disk or a server fails.
type faultKind string

const (
	diskFull   faultKind = "is full"
	writeFails faultKind = "fails to write"
	fsyncFails faultKind = "fails to fsync"

	accessDenied faultKind = "denies access"
	unavailable  faultKind = "is unavailable"
	replyLost    faultKind = "loses its replies"
)

// diskFault describes which calls of a process fail.
type diskFault struct {
	kind  faultKind // empty: none
	scope string    // a substring of the affected paths
	skip  int       // matching calls that succeed first
	count int       // calls that fail; 0: all, until the disk is repaired
}

// disk is the storage of one process, across its restarts. It is safe for concurrent use.
type disk struct {
	mu           sync.Mutex
	fault        diskFault
	syncTime     time.Duration // added to each fsync
	stalledUntil time.Time     // no fsync ends earlier

	onSync func(path string) // if not nil, is called before each fsync, with mu held
}

func (d *disk) slowDown(syncTime time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.syncTime = syncTime
}

func (d *disk) stallFor(duration time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stalledUntil = time.Now().Add(duration)
}

func (d *disk) syncDelay() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return max(d.syncTime, time.Until(d.stalledUntil))
}

func (d *disk) set(f diskFault) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fault = f
}

// isBroken reports whether the disk fails until it is repaired.
func (d *disk) isBroken() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.fault.kind != "" && d.fault.count == 0
}

// decide returns the error of a write or fsync of a file, or 0.
func (d *disk) decide(path string, isSync bool) syscall.Errno {
	d.mu.Lock()
	defer d.mu.Unlock()
	if isSync && d.onSync != nil {
		d.onSync(path)
	}

	f := d.fault
	if f.kind == "" || isSync != (f.kind == fsyncFails) || !strings.Contains(path, f.scope) {
		return 0
	}
	switch {
	case f.skip > 0:
		d.fault.skip--
		return 0
	case f.count == 1:
		d.fault = diskFault{}
	case f.count > 1:
		d.fault.count--
	}
	switch f.kind {
	case diskFull:
		return syscall.ENOSPC
	case accessDenied:
		return syscall.EACCES
	}
	return syscall.EIO
}

// installFilter runs in the child.
func installFilter() error {
	const load, jumpIfEqual, ret = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ, unix.BPF_RET
	calls := []uint32{unix.SYS_WRITE, unix.SYS_PWRITE64, unix.SYS_WRITEV, unix.SYS_FALLOCATE, unix.SYS_FSYNC, unix.SYS_FDATASYNC}
	program := []unix.SockFilter{{Code: load}} // the call's number
	for i, call := range calls {
		program = append(program, unix.SockFilter{Code: jumpIfEqual, K: call, Jt: uint8(len(calls) - i)})
	}
	program = append(program, unix.SockFilter{Code: ret, K: unix.SECCOMP_RET_ALLOW}, unix.SockFilter{Code: ret, K: unix.SECCOMP_RET_USER_NOTIF})

	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection could wait for a write that nothing answers yet
	if err := errors.Join(os.Unsetenv(faultyDiskEnv), unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)); err != nil {
		return err
	}
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH
	filter := unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	listener, _, errno := unix.RawSyscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&filter)))
	if errno != 0 {
		return fmt.Errorf("install a seccomp filter, which needs Linux 5.8: %w", errno)
	}
	return errors.Join(unix.Sendmsg(3, []byte{0}, unix.UnixRights(int(listener)), nil, 0), unix.Close(3), unix.Close(int(listener)))
}

// start starts a process whose files below root are on this disk.
func (d *disk) start(config process.Config, root string) (*process.Process, error) {
	sockets, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(sockets[0])
	config.Files, config.ExtraEnv = []*os.File{os.NewFile(uintptr(sockets[1]), "socket")}, append(config.ExtraEnv, faultyDiskEnv+"=1")
	p, err := process.Start(config)
	if config.Files[0].Close(); err != nil {
		return nil, err
	}
	control := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, _ := unix.Recvmsg(sockets[0], make([]byte, 1), control, unix.MSG_CMSG_CLOEXEC)
	messages, _ := unix.ParseSocketControlMessage(control[:n])
	if len(messages) == 0 {
		return nil, errors.New(process.LastLine(p.Log, p.Name))
	}
	listeners, err := unix.ParseUnixRights(&messages[0])
	if err == nil {
		go d.serve(listeners[0], root)
	}
	return p, err
}

// notification and response are the kernel's seccomp_notif and seccomp_notif_resp.
type (
	notification struct {
		id        uint64
		thread, _ uint32
		call, _   uint32
		_         uint64
		args      [6]uint64
	}
	response struct {
		id, _ uint64
		errno int32
		flags uint32
	}
)

// serve answers a process's calls until it and its children have exited.
func (d *disk) serve(listener int, root string) {
	defer unix.Close(listener)
	var delayed sync.WaitGroup
	defer delayed.Wait()
	for {
		waiting := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(waiting, -1); err != nil {
			continue
		}
		if waiting[0].Revents&unix.POLLHUP != 0 {
			return
		}
		var n notification
		if waiting[0].Revents&unix.POLLIN == 0 || ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&n)) != 0 {
			continue // a signal interrupted the call, which is then repeated
		}
		reply := response{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		send := func() { ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&reply)) }
		target, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", n.thread, n.args[0]))
		if name, isOnDisk := strings.CutPrefix(target, root); isOnDisk && n.args[0] > 2 {
			isSync := n.call == unix.SYS_FSYNC || n.call == unix.SYS_FDATASYNC
			if errno := d.decide(name, isSync); errno != 0 {
				reply = response{id: n.id, errno: -int32(errno)}
			}
			if delay := d.syncDelay(); isSync && delay > 0 {
				delayed.Go(func() {
					time.Sleep(delay)
					send()
				})
				continue
			}
		}
		send()
	}
}

func ioctl(fd int, request uintptr, argument unsafe.Pointer) syscall.Errno {
	for {
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(argument)); errno != unix.EINTR {
			return errno
		}
	}
}
