package nats

import (
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"strings"

	client "github.com/nats-io/nats.go"

	"mp/internal/badinput"
	"mp/internal/userinfo"
)

// ErrConfig is matched by all errors about an invalid configuration. Retrying does not help.
var ErrConfig = badinput.New("invalid NATS configuration")

// Credentials authenticate a client to a NATS server. The zero value is anonymous. At most one of
// User, Token and File may be set. Only the user name and the file name are ever printed.
type Credentials struct {
	User     string // with Password
	Password string
	Token    string
	File     string // path of a .creds file
}

// Validate returns an error that matches ErrConfig if c is invalid.
func (c Credentials) Validate() error {
	set := 0
	for _, s := range []string{c.User, c.Token, c.File} {
		if s != "" {
			set++
		}
	}
	switch {
	case set > 1:
		return fmt.Errorf("%w: specify only one of user, token and credentials file", ErrConfig)
	case c.User == "" && c.Password != "":
		return fmt.Errorf("%w: a password without a user", ErrConfig)
	}

	if c.File != "" {
		if _, err := os.ReadFile(c.File); err != nil {
			return fmt.Errorf("%w: read credentials file: %w", ErrConfig, err)
		}
	}
	return nil
}

// String describes the credentials without revealing secrets.
func (c Credentials) String() string {
	switch {
	case c.User != "":
		return "user " + c.User
	case c.Token != "":
		return "a token"
	case c.File != "":
		return "file " + c.File
	}
	return "none"
}

// GoString returns String, so that %#v does not reveal secrets either.
func (c Credentials) GoString() string { return c.String() }

// LogValue implements slog.LogValuer without revealing secrets.
func (c Credentials) LogValue() slog.Value { return slog.StringValue(c.String()) }

// clientOptions returns the connection options that authenticate with c.
func (c Credentials) clientOptions() []client.Option {
	switch {
	case c.User != "":
		return []client.Option{client.UserInfo(c.User, c.Password)}
	case c.Token != "":
		return []client.Option{client.Token(c.Token)}
	case c.File != "":
		return []client.Option{client.UserCredentials(c.File)}
	}
	return nil
}

// checkURL validates a comma-separated list of NATS URLs. Its errors contain no passwords.
func checkURL(list string) error {
	if strings.TrimSpace(list) == "" {
		return fmt.Errorf("%w: a URL such as nats://host:4222 is required", ErrConfig)
	}
	for one := range strings.SplitSeq(list, ",") {
		u, err := url.Parse(strings.TrimSpace(one))
		if err != nil || u.Host == "" {
			return fmt.Errorf("%w: invalid URL %q: expected one such as nats://host:4222", ErrConfig, userinfo.RemoveFromList(list))
		}
		switch u.Scheme {
		case "nats", "tls", "ws", "wss":
		default:
			return fmt.Errorf("%w: invalid URL %q: the scheme must be nats://, tls://, ws:// or wss://", ErrConfig, userinfo.RemoveFromList(list))
		}
	}
	return nil
}
