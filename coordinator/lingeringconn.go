package coordinator

import (
	"io"
	"net"
	"time"
)

// lingerTimeout limits how long a closed lingeringConn waits for its peer to close too.
const lingerTimeout = 5 * time.Second

// lingeringConn is a connection that is closed without a TCP reset. The kernel sends one if data is unread or arrives later,
// such as the client's TLS close_notify, and `kubectl port-forward` exits when any of its connections is reset.
type lingeringConn struct{ *net.TCPConn }

// lingerIfForwarded wraps a connection from loopback, which is where forwarded ports connect from.
func lingerIfForwarded(conn net.Conn) net.Conn {
	tcp, isTCP := conn.(*net.TCPConn)
	if remote, ok := conn.RemoteAddr().(*net.TCPAddr); ok && isTCP && remote.IP.IsLoopback() {
		return lingeringConn{tcp}
	}
	return conn
}

// Close returns at once. A duplicate of the socket discards what the peer still sends.
func (c lingeringConn) Close() error {
	c.CloseWrite()
	duplicate, err := c.File()
	if err != nil {
		return c.TCPConn.Close()
	}
	defer duplicate.Close()
	closeErr := c.TCPConn.Close()
	if rest, err := net.FileConn(duplicate); err == nil {
		rest.SetReadDeadline(time.Now().Add(lingerTimeout))
		go func() {
			defer rest.Close()
			io.Copy(io.Discard, rest)
		}()
	}
	return closeErr
}
