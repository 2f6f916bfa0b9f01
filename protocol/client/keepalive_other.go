//go:build !linux

package client

import (
	"syscall"
	"time"
)

// userTimeoutControl returns nil, because TCP_USER_TIMEOUT is specific to Linux. The system's
// retransmission timeout applies instead.
func userTimeoutControl(time.Duration) func(network, address string, c syscall.RawConn) error {
	return nil
}
