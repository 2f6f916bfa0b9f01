package client

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"time"

	"mp/protocol/trust"
)

// A corrupted record is reported by TLSAlert. A closed connection is not.
func TestTLSAlertIsRecorded(t *testing.T) {
	a, err := trust.NewAuthority("the secret of a cluster of tests", time.Now)
	if err != nil {
		t.Fatal(err)
	}
	identity, err := a.Identity(trust.Principal{Role: trust.Worker, Name: "w"})
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		act  func(net.Conn) error
		want string
	}{
		"corrupted": {func(raw net.Conn) error {
			_, err := raw.Write(append([]byte{23, 3, 3, 0, 32}, make([]byte, 32)...)) // application data with an invalid MAC
			return err
		}, "bad record MAC"},
		"closed": {func(raw net.Conn) error { return raw.Close() }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			var raw net.Conn
			dialed := make(chan error, 1)
			go func() {
				var err error
				if raw, err = trust.DialTCP(context.Background(), l.Addr().String()); err == nil {
					err = tls.Client(raw, identity.ClientConfig(trust.Worker)).Handshake()
				}
				dialed <- err
			}()
			conn, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			served, info, err := ServerCredentials(identity).ServerHandshake(tls.Server(conn, identity.ServerConfig(trust.Worker)))
			if err != nil {
				t.Fatal(err)
			}
			if err := <-dialed; err != nil {
				t.Fatal(err)
			}
			defer raw.Close()
			if err := c.act(raw); err != nil {
				t.Fatal(err)
			}
			if _, err := served.Read(make([]byte, 1)); err == nil {
				t.Fatal("Read succeeded, want an error")
			}
			got := ""
			if err := info.(interface{ TLSAlert() error }).TLSAlert(); err != nil {
				got = err.Error()
			}
			if (c.want == "") != (got == "") || !strings.Contains(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
