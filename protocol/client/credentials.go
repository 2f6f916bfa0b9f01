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

	"mp/job"
	"mp/protocol/trust"
)

// Dialer is how others of a role are reached; nil: by plain TCP.
func Dialer(who *trust.Identity, role trust.Role) func(context.Context, string) (net.Conn, error) {
	if who == nil {
		return nil
	}
	return who.Over(trust.DialTCP, role)
}

// Words of --tls.
const (
	TLSAuto = "auto"
	TLSOn   = "on"
	TLSOff  = "off"
)

// Credentials are how a process of a cluster shows who it is, and whom it believes.
type Credentials struct {
	Token string
	TLS   string
	Files trust.Files
}

// Wanted says whether to speak TLS, given where this process listens and whom it connects to.
func (f Credentials) Wanted(addresses ...string) (bool, error) {
	if err := f.Files.Validate(); err != nil {
		return false, fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	given := f.Files.Given() || trust.IsToken(f.Token)
	switch f.TLS {
	case TLSOn:
		return true, nil
	case TLSOff:
		if given {
			return false, fmt.Errorf("%w: --tls off conflicts with a join token or TLS certificate; remove one of them", job.ErrConfig)
		}
		return false, nil
	case TLSAuto, "": // not from a command line
		return given || slices.ContainsFunc(addresses, IsRemote), nil
	}
	return false, fmt.Errorf("%w: invalid --tls %q: expected auto, on or off", job.ErrConfig, f.TLS)
}

// IsRemote says whether an address is one that other machines reach.
func IsRemote(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	ip := net.ParseIP(host)
	return host != "localhost" && (ip == nil || !ip.IsLoopback())
}

// Secret is the token that calls show: with certificates, none.
func (f Credentials) Secret(i *trust.Identity) string {
	if i != nil {
		return ""
	}
	return f.Token
}

// Shared is the cluster's secret, where --token is that.
func (f Credentials) Shared() string {
	if trust.IsToken(f.Token) {
		return ""
	}
	return f.Token
}

// Identity is who this process is for the coordinators at some addresses, in one of the roles that would do; nil without TLS.
// Also is where else it is reached or listens. It asks until ctx ends; trouble is told why it takes long, and may be nil.
func (f Credentials) Identity(ctx context.Context, name string, coordinators, also []string, trouble func(error), roles ...trust.Role) (*trust.Identity, error) {
	secure, err := f.Wanted(append(slices.Clone(coordinators), also...)...)
	if err == nil && !secure && f.Token != "" && f.TLS != TLSOff { // ssh -L brings another machine's coordinator to this one
		secure = slices.ContainsFunc(coordinators, func(address string) bool { return trust.SpeaksTLS(ctx, address) })
	}
	if err != nil || !secure {
		return nil, err
	}
	where := strings.Join(coordinators, ", ")
	switch {
	case f.Files.Given():
		i, err := f.Files.Identity(time.Now)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", job.ErrConfig, err)
		}
		return i, CheckRole(i.Party().Role, "--tls-cert", roles)
	case f.Token == "":
		return nil, fmt.Errorf("%w: connections between machines require TLS: pass --token with the token that the coordinator at %s printed, or create one "+
			"there with `mp token`", job.ErrConfig, where)
	case trust.IsToken(f.Token):
		t, err := trust.ParseToken(f.Token)
		if err != nil {
			return nil, fmt.Errorf("%w: --token: %w", job.ErrConfig, err)
		}
		if err := CheckRole(t.Role, "--token", roles); err != nil {
			return nil, err
		}
		i, err := trust.Joiner{Token: t, Name: name, Addresses: coordinators, Dial: trust.DialTCP, Now: time.Now, Trouble: trouble}.Enroll(ctx)
		if errors.Is(err, trust.ErrRefused) {
			err = fmt.Errorf("%w: %w", job.ErrConfig, err)
		}
		return i, err
	}
	a, err := trust.NewAuthority(f.Token, time.Now)
	if err != nil {
		return nil, fmt.Errorf("%w: --token: %w", job.ErrConfig, err)
	}
	return a.Identity(trust.Party{Role: roles[0], Name: name})
}

// CheckRole refuses what is for another role than is needed.
func CheckRole(role trust.Role, flag string, roles []trust.Role) error {
	if slices.Contains(roles, role) {
		return nil
	}
	return fmt.Errorf("%w: %s has role %s, but this command requires role %s; run `mp token --role %s` on a coordinator's machine", job.ErrConfig, flag, role, roles[0], roles[0])
}

// Renew keeps an identity's certificate fresh until stop is called; who may be nil.
func Renew(who *trust.Identity, log *slog.Logger) (stop func()) {
	if who == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		who.Run(ctx, func(err error) { log.Warn("certificate renewal failed; retrying", "reason", err) })
	})
	return func() {
		cancel()
		running.Wait()
	}
}
