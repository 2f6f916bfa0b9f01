// Package localuser identifies the user at the other end of a loopback connection, from the socket
// owners in /proc/net/tcp. This lets the user who started a server access it locally without a
// password, while other users of the machine cannot.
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

// User is a numeric user ID.
type User uint32

// String returns the user name, or "#ID" if the ID has none.
func (u User) String() string {
	number := strconv.FormatUint(uint64(u), 10)
	if known, err := user.LookupId(number); err == nil {
		return known.Username
	}
	return "#" + number
}

// Current returns the effective user of this process.
func Current() User { return User(os.Geteuid()) }

// IsTrusted reports whether u is the current user or root.
func (u User) IsTrusted() bool { return u == 0 || u == Current() }

// ErrUnknown is wrapped by errors for sockets whose owner cannot be determined.
var ErrUnknown = errors.New("cannot determine the connecting user")

// OtherUserError reports that a socket belongs to another user.
type OtherUserError struct{ User User }

func (e *OtherUserError) Error() string { return fmt.Sprintf("it belongs to user %s", e.User) }

// Check returns nil if the peer of an accepted connection is a local process of the current user or
// root. The peer must still have the connection open, because a closed socket has no owner.
func Check(conn net.Conn) error { return CheckOwner(PeerOwner(conn.LocalAddr(), conn.RemoteAddr())) }

// CheckOwner is Check for the results of PeerOwner.
func CheckOwner(u User, err error) error {
	if err == nil && !u.IsTrusted() {
		err = &OtherUserError{u}
	}
	return err
}

// PeerOwner returns the owner of the remote end of an open loopback TCP connection.
func PeerOwner(local, remote net.Addr) (User, error) {
	localAddr, remoteAddr, err := loopbackEndpoints(local, remote)
	if err != nil {
		return 0, err
	}
	return findOwner(func(s socket) bool {
		return s.state == stateEstablished && s.local == remoteAddr && s.remote == localAddr
	})
}

// ListenerOwner returns the owner of the socket that listens on a loopback address.
func ListenerOwner(address netip.AddrPort) (User, error) {
	address = normalize(address)
	if !address.Addr().IsLoopback() {
		return 0, fmt.Errorf("%w: %s is not on the loopback interface", ErrUnknown, address)
	}
	u, err := findOwner(func(s socket) bool { return s.state == stateListening && s.local == address })
	if errors.Is(err, ErrUnknown) {
		u, err = findOwner(func(s socket) bool {
			return s.state == stateListening && s.local.Port() == address.Port() && s.local.Addr().IsUnspecified()
		})
	}
	return u, err
}

// loopbackEndpoints returns the normalized addresses of a connection, or an error if it is not
// loopback TCP.
func loopbackEndpoints(local, remote net.Addr) (localAddr, remoteAddr netip.AddrPort, err error) {
	l, localIsTCP := local.(*net.TCPAddr)
	r, remoteIsTCP := remote.(*net.TCPAddr)
	isTCP := localIsTCP && remoteIsTCP
	if !isTCP || !r.IP.IsLoopback() || !l.IP.IsLoopback() {
		return localAddr, remoteAddr, fmt.Errorf("%w: the connection is not over the loopback interface", ErrUnknown)
	}
	return normalize(l.AddrPort()), normalize(r.AddrPort()), nil
}

// normalize makes addresses comparable: it drops the zone and unmaps ::ffff:127.0.0.1 to 127.0.0.1.
func normalize(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap().WithZone(""), a.Port())
}

// socket is one line of /proc/net/tcp.
type socket struct {
	local, remote netip.AddrPort
	state         uint64
	user          User
	inode         uint64 // 0 if no process has the socket open; user is then meaningless
}

// TCP states as numbered by the kernel.
const (
	stateEstablished = 1
	stateListening   = 10
)

// overflowUID is the ID that the kernel reports for users outside this user namespace.
const overflowUID = 65534

// findOwner returns the owner of the first matching socket. It retries, because the kernel may skip
// an entry while other sockets are opened and closed.
func findOwner(matches func(socket) bool) (u User, err error) {
	for range 3 {
		if u, err = findOwnerOnce(matches); err == nil {
			break
		}
	}
	return u, err
}

func findOwnerOnce(matches func(socket) bool) (User, error) {
	var errs []error
	for _, path := range []string{"/proc/self/net/tcp", "/proc/self/net/tcp6"} {
		f, err := os.Open(path)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		found, err := findSocket(f, matches)
		f.Close()
		switch {
		case err != nil:
			errs = append(errs, fmt.Errorf("read %s: %w", path, err))
		case found != nil && found.user != overflowUID:
			return found.user, nil
		}
	}
	return 0, errors.Join(append([]error{ErrUnknown}, errs...)...)
}

// findSocket returns the first open socket that matches in a table of the /proc/net/tcp format, or
// nil.
func findSocket(file io.Reader, matches func(socket) bool) (*socket, error) {
	lines := bufio.NewScanner(file)
	lines.Scan() // skip the header
	for lines.Scan() {
		s, err := parseSocket(lines.Text())
		if err != nil {
			return nil, err
		}
		if s.inode != 0 && matches(s) {
			return &s, nil
		}
	}
	return nil, lines.Err()
}

// parseSocket parses one line of /proc/net/tcp.
func parseSocket(line string) (s socket, err error) {
	f := strings.Fields(line)
	if len(f) < 10 {
		return s, fmt.Errorf("unexpected line with %d columns: %q", len(f), line)
	}

	var errs [5]error
	s.local, errs[0] = parseAddress(f[1])
	s.remote, errs[1] = parseAddress(f[2])
	s.state, errs[2] = strconv.ParseUint(f[3], 16, 8)
	number, err := strconv.ParseUint(f[7], 10, 32)
	s.user = User(number)
	errs[3] = err
	s.inode, errs[4] = strconv.ParseUint(f[9], 10, 64)
	return s, errors.Join(errs[:]...)
}

// parseAddress parses the kernel's HEX:PORT format, in which each 32-bit word of the address is in
// host byte order.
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
	return normalize(netip.AddrPortFrom(address, uint16(number))), err
}
