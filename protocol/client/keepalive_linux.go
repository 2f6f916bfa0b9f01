package client

import (
	"syscall"
	"time"
)

// tcpUserTimeout is TCP_USER_TIMEOUT from tcp(7), which package syscall does not define.
const tcpUserTimeout = 18

// userTimeoutControl returns a net.ListenConfig.Control function that makes connections fail when
// sent data remains unacknowledged for d.
func userTimeoutControl(d time.Duration) func(network, address string, c syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) error {
		var err error
		if controlErr := c.Control(func(fd uintptr) {
			err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, int(d.Milliseconds()))
		}); controlErr != nil {
			return controlErr
		}
		return err
	}
}
