// Package port reserves ports of this machine for servers that start later, or stop and start again.
package port

import (
	"fmt"
	"io"
	"os"
	"syscall"
)

// Reserve returns an address at 127.0.0.1 where nobody listens. Until the reservation is closed, the system gives that port to no listener or
// connection that asks for any free one. A server that names the address may listen there, as often as it likes.
//
// A port that was merely found free may be another cluster's a moment later, whose coordinator then answers this one's workers.
func Reserve() (address string, reservation io.Closer, err error) {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return "", nil, fmt.Errorf("reserve a port: %w", err)
	}
	socket := os.NewFile(uintptr(fd), "reserved port")
	number, err := bindShared(fd)
	if err != nil {
		socket.Close()
		return "", nil, fmt.Errorf("reserve a port: %w", err)
	}
	return fmt.Sprintf("127.0.0.1:%d", number), socket, nil
}

// bindShared binds a socket to a free port. Linux lets sockets with SO_REUSEADDR, which Go's listeners have, share it while only one listens.
func bindShared(fd int) (int, error) {
	if err := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
		return 0, err
	}
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		return 0, err
	}
	bound, err := syscall.Getsockname(fd)
	if err != nil {
		return 0, err
	}
	return bound.(*syscall.SockaddrInet4).Port, nil
}
