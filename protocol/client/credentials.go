package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"mp/internal/shell"
	"mp/protocol/trust"
	"mp/run/job"
)

// Dialer returns a TLS dialer for servers of the given role. If identity is nil, it returns nil,
// which selects plain TCP.
func Dialer(identity *trust.Identity, role trust.Role) func(context.Context, string) (net.Conn, error) {
	if identity == nil {
		return nil
	}
	return identity.WrapDialer(trust.DialTCP, role)
}

// Values of --tls.
const (
	TLSAuto = "auto"
	TLSOn   = "on"
	TLSOff  = "off"
)

// Credentials holds the authentication flags of a process.
type Credentials struct {
	Token string      // join token or cluster secret
	TLS   string      // TLSAuto, TLSOn or TLSOff
	Files trust.Files // certificates from an external CA
}

// UseTLS reports whether TLS is required, given the addresses that this process listens on and
// connects to.
func (c Credentials) UseTLS(addresses ...string) (bool, error) {
	if err := c.Files.Validate(); err != nil {
		return false, fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	hasTLSCredentials := c.Files.IsSet() || trust.IsToken(c.Token)
	switch c.TLS {
	case TLSOn:
		return true, nil
	case TLSOff:
		if hasTLSCredentials {
			return false, fmt.Errorf("%w: --tls off conflicts with a join token or TLS certificate; remove one of them", job.ErrConfig)
		}
		return false, nil
	case TLSAuto, "": // empty if not set from flags
		return hasTLSCredentials || slices.ContainsFunc(addresses, IsRemote), nil
	}
	return false, fmt.Errorf("%w: invalid --tls %q: expected auto, on or off", job.ErrConfig, c.TLS)
}

// IsRemote reports whether address is not a loopback address.
func IsRemote(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	ip := net.ParseIP(host)
	return host != "localhost" && (ip == nil || !ip.IsLoopback())
}

// RPCToken returns the token to send with each RPC. It is empty if a certificate authenticates the
// process.
func (c Credentials) RPCToken(i *trust.Identity) string {
	if i != nil {
		return ""
	}
	return c.Token
}

// ClusterSecret returns the cluster secret, or "" if Token is a join token.
func (c Credentials) ClusterSecret() string {
	if trust.IsToken(c.Token) {
		return ""
	}
	return c.Token
}

// Identity returns this process's TLS identity, or nil if TLS is not used. The credentials must
// have one of the given roles; with the cluster secret, the first role is used. otherAddresses are
// further addresses that the process listens on or connects to.
//
// name is the display name in the certificate. With a join token, it retries the coordinators until
// ctx is done and reports failures to onError, which may be nil.
func (c Credentials) Identity(
	ctx context.Context, name string, coordinators, otherAddresses []string, onError func(error), roles ...trust.Role,
) (*trust.Identity, error) {
	secure, err := c.UseTLS(append(slices.Clone(coordinators), otherAddresses...)...)
	if err != nil {
		return nil, err
	}
	if !secure && c.Token != "" && c.TLS != TLSOff {
		// A loopback address may be forwarded to a remote coordinator, as with ssh -L.
		secure = slices.ContainsFunc(coordinators, func(address string) bool { return trust.ProbeTLS(ctx, address) })
	}
	if !secure {
		return nil, nil
	}
	where := strings.Join(coordinators, ", ")
	switch {
	case c.Files.IsSet():
		i, err := c.Files.Identity(time.Now)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", job.ErrConfig, err)
		}
		return i, CheckRole(i.Principal().Role, "--tls-cert", roles)
	case c.Token == "":
		return nil, fmt.Errorf("%w: connections between machines require TLS: pass --token with the token "+
			"that the coordinator at %s printed, or create one there with `mp token`", job.ErrConfig, where)
	case trust.IsToken(c.Token):
		t, err := trust.ParseToken(c.Token)
		if err != nil {
			return nil, fmt.Errorf("%w: --token: %w", job.ErrConfig, err)
		}
		if err := CheckRole(t.Role, "--token", roles); err != nil {
			return nil, err
		}
		joiner := trust.Joiner{Token: t, Name: name, Addresses: coordinators, Dial: trust.DialTCP, Now: time.Now, OnError: onError}
		i, err := joiner.Enroll(ctx)
		if errors.Is(err, trust.ErrRefused) {
			err = fmt.Errorf("%w: %w", job.ErrConfig, err)
		}
		return i, err
	}
	a, err := trust.NewAuthority(c.Token, time.Now)
	if err != nil {
		return nil, fmt.Errorf("%w: --token: %w", job.ErrConfig, err)
	}
	return a.Identity(trust.Principal{Role: roles[0], Name: name})
}

// CheckRole returns an error unless role is one of roles. flag names the source of the credentials.
func CheckRole(role trust.Role, flag string, roles []trust.Role) error {
	actsAsClient := role == trust.Coordinator && slices.Contains(roles, trust.Client)
	if actsAsClient || slices.Contains(roles, role) {
		return nil
	}
	return fmt.Errorf("%w: %s has role %s, but this command requires role %s; run `%s` on a coordinator's machine",
		job.ErrConfig, flag, role, roles[0], shell.Command("mp token --role {}", roles[0]))
}

// StartRenewal renews the identity's certificate in the background until stop is called. identity may be
// nil.
func StartRenewal(identity *trust.Identity, log *slog.Logger) (stop func()) {
	if identity == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		identity.Run(ctx, func(err error) { log.Warn("certificate renewal failed; retrying", "reason", err) })
	})
	return func() {
		cancel()
		wg.Wait()
	}
}
