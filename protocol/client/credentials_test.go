package client

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"mp/protocol/trust"
	"mp/run/job"
)

func TestUseTLS(t *testing.T) {
	worker := trust.Token{Role: trust.Worker}.Text()
	files := trust.Files{CA: "a", Cert: "b", Key: "c"}
	for _, c := range []struct {
		name      string
		flags     Credentials
		addresses []string
		want      bool
		wantErr   bool
	}{
		{"loopback only", Credentials{TLS: TLSAuto, Token: "short"}, []string{"127.0.0.1:7070", "localhost:1", "[::1]:2"}, false, false},
		{"remote address", Credentials{TLS: TLSAuto}, []string{"127.0.0.1:7070", "10.0.0.1:7070"}, true, false},
		{"host name", Credentials{TLS: TLSAuto}, []string{"node-1:7070"}, true, false},
		{"wildcard address", Credentials{TLS: TLSAuto}, []string{":7070"}, true, false},
		{"explicit wildcard address", Credentials{TLS: TLSAuto}, []string{"0.0.0.0:0"}, true, false},
		{"a join token", Credentials{TLS: TLSAuto, Token: worker}, []string{"127.0.0.1:7070"}, true, false},
		{"certificate files", Credentials{TLS: TLSAuto, Files: files}, []string{"127.0.0.1:7070"}, true, false},
		{"on", Credentials{TLS: TLSOn}, []string{"127.0.0.1:7070"}, true, false},
		{"off", Credentials{TLS: TLSOff, Token: "short"}, []string{"10.0.0.1:7070"}, false, false},
		{"off, with a join token", Credentials{TLS: TLSOff, Token: worker}, nil, false, true},
		{"off, with certificates", Credentials{TLS: TLSOff, Files: files}, nil, false, true},
		{"one file of three", Credentials{TLS: TLSAuto, Files: trust.Files{CA: "a"}}, nil, false, true},
		{"invalid mode", Credentials{TLS: "yes"}, nil, false, true},
	} {
		got, err := c.flags.UseTLS(c.addresses...)
		errOK := err == nil
		if c.wantErr {
			errOK = errors.Is(err, job.ErrConfig)
		}
		if got != c.want || !errOK {
			t.Errorf("%s: got %v, %v; want %v", c.name, got, err, c.want)
		}
	}
}

// A remote coordinator that ssh -L forwards to a loopback address still requires TLS, so a client
// with a secret probes the server.
func TestTLSIsDetectedOnLoopback(t *testing.T) {
	const secret = "a secret that is long enough"
	a, err := trust.NewAuthority(secret, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	identity, err := a.Identity(trust.Principal{Role: trust.Coordinator, Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	for _, secure := range []bool{true, false} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		go func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				if secure {
					conn = tls.Server(conn, identity.ServerConfigWithJoin(trust.Roles()...))
				} else {
					io.WriteString(conn, "HTTP/1.1 400 Bad Request\r\n\r\n")
				}
				io.ReadAll(conn)
				conn.Close()
			}
		}()
		address := l.Addr().String()
		for mode, want := range map[string]bool{TLSAuto: secure, TLSOff: false, TLSOn: true} {
			i, err := Credentials{Token: secret, TLS: mode}.Identity(t.Context(), "me", []string{address}, nil, nil, trust.Client)
			if err != nil || (i != nil) != want {
				t.Errorf("--tls %s with server TLS %v: got identity %v, %v; want %v", mode, secure, i != nil, err, want)
			}
		}
		if i, err := (Credentials{TLS: TLSAuto}).Identity(t.Context(), "me", []string{address}, nil, nil, trust.Client); i != nil || err != nil {
			t.Errorf("without a token: got %v, %v; want no identity", i, err)
		}
	}
}
