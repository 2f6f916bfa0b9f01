// Package localuser tells whose process is at the other end of a connection over the loopback interface. The kernel knows it:
// /proc/net/tcp has the owner of every socket. So whoever started a server may use it from the same machine without a
// password, and other users of the machine may not.
package localuser

import (
	"bufio"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
)

// User is the number of a user of this machine.
type User uint32

// String is the user's name, as far as the machine knows one.
func (u User) String() string {
	number := strconv.FormatUint(uint64(u), 10)
	if known, err := user.LookupId(number); err == nil {
		return known.Username
	}
	return "#" + number
}

// Own is the user of this process.
func Own() User { return User(os.Geteuid()) }

// Trusted says whether the user is this process's own, or root, who may do anything on this machine anyway.
func (u User) Trusted() bool { return u == 0 || u == Own() }

// ErrUnknown is in the chain of an error that says that the kernel does not tell whose a connection is.
var ErrUnknown = errors.New("cannot determine the connecting user")

// OtherError says that a connection is another user's.
type OtherError struct{ User User }

func (e *OtherError) Error() string { return fmt.Sprintf("it belongs to user %s", e.User) }

// Check returns nil if the other end of a connection that was accepted is a process of this process's user or of root, on this
// machine. Call it while the other side waits for an answer: of a connection that it has closed, nothing is known.
func Check(conn net.Conn) error {
	u, err := Of(conn.LocalAddr(), conn.RemoteAddr())
	if err == nil && !u.Trusted() {
		err = &OtherError{u}
	}
	return err
}

// Of returns whose process holds the remote end of an open TCP connection that ends at local here.
func Of(local, remote net.Addr) (User, error) {
	here, there, err := ends(local, remote)
	if err != nil {
		return 0, err
	}
	return find(func(s socket) bool { return s.state == established && s.local == there && s.remote == here })
}

// Listening returns whose process listens at an address of this machine's loopback interface.
func Listening(address netip.AddrPort) (User, error) {
	address = plain(address)
	if !address.Addr().IsLoopback() {
		return 0, fmt.Errorf("%w: %s is not on the loopback interface", ErrUnknown, address)
	}
	u, err := find(func(s socket) bool { return s.state == listening && s.local == address })
	if errors.Is(err, ErrUnknown) {
		u, err = find(func(s socket) bool {
			return s.state == listening && s.local.Port() == address.Port() && s.local.Addr().IsUnspecified()
		})
	}
	return u, err
}

// ends reads the addresses of a connection, which must be on the loopback interface.
func ends(local, remote net.Addr) (here, there netip.AddrPort, err error) {
	l, ok := local.(*net.TCPAddr)
	r, also := remote.(*net.TCPAddr)
	if !ok || !also || !r.IP.IsLoopback() || !l.IP.IsLoopback() {
		return here, there, fmt.Errorf("%w: the connection is not over the loopback interface", ErrUnknown)
	}
	return plain(l.AddrPort()), plain(r.AddrPort()), nil
}

// plain is an address in the one form in which addresses are compared here: 127.0.0.1 is also written ::ffff:127.0.0.1.
func plain(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap().WithZone(""), a.Port())
}

// socket is one line of /proc/net/tcp.
type socket struct {
	local, remote netip.AddrPort
	state         uint64
	user          User
	inode         uint64 // 0: no process has it open any more, and user means nothing
}

// States of a socket, as the kernel numbers them.
const (
	established = 1
	listening   = 10
)

// nobody is what the kernel writes for a user that does not exist in this container.
const nobody = 65534

// find returns the owner of the first socket that matches. The kernel may leave a socket out while others come and go, so it is asked again.
func find(matches func(socket) bool) (u User, err error) {
	for range 3 {
		if u, err = findOnce(matches); err == nil {
			break
		}
	}
	return u, err
}

func findOnce(matches func(socket) bool) (User, error) {
	var errs []error
	for _, path := range []string{"/proc/self/net/tcp", "/proc/self/net/tcp6"} {
		f, err := os.Open(path)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		found, err := search(f, matches)
		f.Close()
		switch {
		case err != nil:
			errs = append(errs, fmt.Errorf("read %s: %w", path, err))
		case found != nil && found.user != nobody:
			return found.user, nil
		}
	}
	return 0, errors.Join(append([]error{ErrUnknown}, errs...)...)
}

// search returns the first socket of a file like /proc/net/tcp that matches and that a process has open, or nil.
func search(file io.Reader, matches func(socket) bool) (*socket, error) {
	lines := bufio.NewScanner(file)
	lines.Scan() // the names of the columns
	for lines.Scan() {
		s, err := parse(lines.Text())
		if err != nil {
			return nil, err
		}
		if s.inode != 0 && matches(s) {
			return &s, nil
		}
	}
	return nil, lines.Err()
}

// parse reads a line.
func parse(line string) (s socket, err error) {
	f := strings.Fields(line)
	if len(f) < 10 {
		return s, fmt.Errorf("unexpected line with %d columns: %q", len(f), line)
	}
	var errs [5]error
	s.local, errs[0] = parseAddress(f[1])
	s.remote, errs[1] = parseAddress(f[2])
	s.state, errs[2] = strconv.ParseUint(f[3], 16, 8)
	number, err := strconv.ParseUint(f[7], 10, 32)
	s.user, errs[3] = User(number), err
	s.inode, errs[4] = strconv.ParseUint(f[9], 10, 64)
	return s, errors.Join(errs[:]...)
}

// parseAddress reads an address as the kernel writes it: words of four bytes, each a number in this machine's own order.
func parseAddress(text string) (netip.AddrPort, error) {
	host, port, _ := strings.Cut(text, ":")
	b, err := hex.DecodeString(host)
	if err != nil {
		return netip.AddrPort{}, err
	}
	for word := range slices.Chunk(b, 4) {
		if len(word) == 4 {
			binary.NativeEndian.PutUint32(word, binary.BigEndian.Uint32(word))
		}
	}
	address, ok := netip.AddrFromSlice(b)
	if !ok {
		return netip.AddrPort{}, fmt.Errorf("invalid address %q", text)
	}
	number, err := strconv.ParseUint(port, 16, 16)
	return plain(netip.AddrPortFrom(address, uint16(number))), err
}
