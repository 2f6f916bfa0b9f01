package coordinator

import (
	"io"
	"net"
	"testing"
)

func TestForwardedConnectionIsNotReset(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	peer, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer peer.Close()
	accepted, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	io.WriteString(peer, "unread")
	lingerIfForwarded(accepted).Close()
	if _, err := io.ReadAll(peer); err != nil {
		t.Errorf("read: %v, want an orderly end", err)
	}
	if _, err := io.WriteString(peer, "late"); err != nil {
		t.Errorf("write: %v, want it discarded", err)
	}
}
