package nats

import (
	"crypto/subtle"
	"crypto/tls"
	"net"

	"github.com/nats-io/nats-server/v2/server"
)

// tlsAuthenticator accepts every client that completed the server's TLS handshake, and restricts
// some of them to read-only access.
type tlsAuthenticator struct {
	readOnly func(tls.ConnectionState) bool // nil means that no client is restricted
}

// Check implements server.Authentication. A connection without TLS is in-process.
func (d tlsAuthenticator) Check(conn server.ClientAuthentication) bool {
	s := conn.GetTLSConnectionState()
	if s == nil || d.readOnly == nil || !d.readOnly(*s) {
		return true
	}
	// Grant only what a Follower, the read-only client of `mp watch`, needs: stream info, its own consumer, that
	// consumer's messages, and replies.
	conn.RegisterUser(&server.User{Permissions: &server.Permissions{
		Publish: &server.SubjectPermission{Allow: []string{
			"$JS.API.STREAM.INFO." + streamName,
			"$JS.API.CONSUMER.CREATE." + streamName + ".>",
			"$JS.API.CONSUMER.MSG.NEXT." + streamName + ".*",
		}},
		Subscribe: &server.SubjectPermission{Allow: []string{"_INBOX.>", "mp.>"}},
	}})
	return true
}

// localAuthenticator is used without TLS. It accepts clients that present the server's credentials, and trusted
// local users. ServerConfig.LocalUser decides from a connection's addresses whether its user is trusted.
type localAuthenticator struct{ *Server }

// Check implements server.Authentication.
func (l localAuthenticator) Check(c server.ClientAuthentication) bool {
	remote, ok := c.RemoteAddress().(*net.TCPAddr)
	if !ok { // in-process connection
		return true
	}
	want, got := l.c.Credentials, c.GetOpts()
	matches := constantTimeEqual(got.Token, want.Token) &&
		constantTimeEqual(got.Username, want.User) &&
		constantTimeEqual(got.Password, want.Password)
	if want != (Credentials{}) && matches {
		return true
	}
	local := l.address.Load()
	return local != nil && l.c.LocalUser(local, remote)
}

func constantTimeEqual(a, b string) bool {
	return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1
}
