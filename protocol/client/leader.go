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
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/internal/localuser"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// ErrNotCoordinator is wrapped by Client.Do's error when none of the servers is a coordinator of this
// cluster. Retrying does not help.
var ErrNotCoordinator = errors.New("not an mp coordinator")

// gRPC metadata keys.
const (
	TokenKey      = "mp-token" // cluster secret, sent with every call without TLS
	CredentialKey = "mp-pass"  // worker credential; see WithCredential
	PeerKey       = "mp-peer"  // shared secret that authenticates workers to each other
	RelayKey      = "mp-relay" // address of the coordinator to which a Relay call connects
)

// WithCredential returns a context whose RPCs carry a worker's credential, the proof of its ID that
// the leader sent when it joined.
func WithCredential(ctx context.Context, credential string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, CredentialKey, credential)
}

// ClientConfig configures a Client. NewClient keeps a copy.
type ClientConfig struct {
	// Addresses lists the host:port of one or more coordinators, in the order in which they are
	// tried.
	Addresses []string
	// Token is the cluster secret. It may be empty.
	Token string
	// Version is that of mp. A coordinator rejects the calls of another. Empty skips the check.
	Version string
	// FailAfter is the initial connection timeout. It is also the basis of the heartbeat timeout of a worker's stream
	// until the coordinator sets one. Zero means one second.
	FailAfter time.Duration
	// Dial opens connections, including the TLS handshake if any. Nil means plain TCP, which without a
	// Token rejects a local server of another user.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Logger receives a warning when no coordinator has responded for a while, and an info message
	// on reconnection. It may be nil.
	Logger *slog.Logger
}

// Validate returns an error if the configuration is invalid.
func (c ClientConfig) Validate() error {
	if len(c.Addresses) == 0 {
		return errors.New("no coordinator address; pass --coordinator HOST:PORT")
	}
	for _, a := range c.Addresses {
		if host, port, err := net.SplitHostPort(a); err != nil || host == "" || port == "" {
			return fmt.Errorf("invalid coordinator address %q: expected HOST:PORT", a)
		}
	}
	return nil
}

// Client sends RPCs to the current leader of a cluster. It is safe for concurrent use.
type Client struct {
	cfg       ClientConfig
	borrowers atomic.Int64 // see Target.Shared

	mu     sync.Mutex
	conns  map[string]*clientConn
	leader string // address of the presumed leader; empty if unknown
	next   int    // index of the address to try when no leader is known
	closed bool
}

// NewClient validates the configuration and returns a client. It does not connect yet.
func NewClient(cfg ClientConfig) (*Client, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	return &Client{cfg: cfg.withDefaults(), conns: map[string]*clientConn{}}, nil
}

// withDefaults returns a copy of c in which the optional fields are set.
func (c ClientConfig) withDefaults() ClientConfig {
	if c.FailAfter == 0 {
		c.FailAfter = time.Second
	}
	if c.Dial == nil {
		c.Dial = trust.DialTCP
		if c.Token == "" {
			c.Dial = dialSameUser
		}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	c.Addresses = slices.Clone(c.Addresses)
	return c
}

// dialSameUser dials plain TCP, but rejects a local server of another user. Without a token,
// nothing else distinguishes that user's coordinator on the same port from ours.
func dialSameUser(ctx context.Context, address string) (net.Conn, error) {
	conn, err := trust.DialTCP(ctx, address)
	if err != nil {
		return nil, err
	}
	if remote, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		if u, err := localuser.ListenerOwner(remote.AddrPort()); err == nil && !u.IsTrusted() {
			conn.Close()
			return nil, &localuser.OtherUserError{User: u}
		}
	}
	return conn, nil
}

// Close closes all connections, which aborts their calls and streams. A shared client stays open until its last user closes it.
func (c *Client) Close() error {
	if c.borrowers.Add(-1) >= 0 {
		return nil
	}
	c.mu.Lock()
	conns := c.conns
	c.conns, c.closed = nil, true
	c.mu.Unlock()
	var errs []error
	for _, conn := range conns {
		errs = append(errs, conn.Close())
	}
	return errors.Join(errs...)
}

// Do calls f with a connection to the presumed leader. If f returns UNAVAILABLE, Do follows the
// error's Leader detail or tries the next address, with exponential backoff of up to a second,
// until ctx is done. Any other result of f is returned. f must be safe to retry after a partial
// attempt.
//
// If ctx is done, or no server is a coordinator (ErrNotCoordinator), the error describes the state of
// every address.
//
// f may keep a stream open indefinitely. On a Session stream, Recv returns UNAVAILABLE when
// heartbeats stop.
func (c *Client) Do(ctx context.Context, f func(ctx context.Context, conn grpc.ClientConnInterface) error) error {
	retry := retryState{client: c, lastResponse: time.Now(), replies: map[string]string{}}
	for {
		address, conn, err := c.nextConn()
		if err != nil {
			return err
		}
		if retry.attempts++; retry.attempts == 1 { // Do has its own backoff, so a new round skips gRPC's.
			conn.resetBackoff()
		}
		start := time.Now()
		err = f(metadata.AppendToOutgoingContext(ctx, c.cfg.metadata()...), conn)
		if time.Since(start) > c.cfg.FailAfter && conn.hasResponded() {
			retry.reset()
		}
		if ctx.Err() != nil && err != nil {
			if status.Code(err) == codes.DeadlineExceeded { // the next call starts with another coordinator
				c.redirect(address, nil)
			}
			return retry.giveUp(context.Cause(ctx))
		}
		if status.Code(err) != codes.Unavailable {
			retry.recordResponse(address)
			return annotateError(address, err)
		}
		if conn.foreignReason() == "" && leaderHint(err) != nil {
			retry.recordResponse(address)
			retry.replies[address] = status.Convert(err).Message()
		}
		if c.allServersForeign() {
			return retry.giveUp(ErrNotCoordinator)
		}
		if c.redirect(address, err) && retry.attempts < 4 {
			continue
		}
		if err := retry.wait(ctx); err != nil {
			return err
		}
	}
}

// leaderHint returns the Leader detail of a status error, or nil.
func leaderHint(err error) *mppb.Leader {
	s, ok := status.FromError(err)
	if !ok {
		return nil
	}
	for _, d := range s.Details() {
		if l, ok := d.(*mppb.Leader); ok {
			return l
		}
	}
	return nil
}

// NotLeader returns the error with which a follower redirects a client to the leader l.
func NotLeader(l *mppb.Leader) error {
	text := "this coordinator is not the leader, and no leader is elected"
	if l.GetAddress() != "" {
		text = fmt.Sprintf("this coordinator is not the leader; the leader is %s at %s", l.Id, l.Address)
	}
	return newRedirect(text, l)
}

const cannotLead = "cannot be the leader: "

// CannotLead is NotLeader for a coordinator that knows of no leader, and has a fault that users must repair.
func CannotLead(reason string) error { return newRedirect(cannotLead+reason, &mppb.Leader{}) }

func newRedirect(text string, l *mppb.Leader) error {
	s, err := status.New(codes.Unavailable, text).WithDetails(l)
	if err != nil { // a Leader message is always encodable
		panic("mppb: attach a Leader: " + err.Error())
	}
	return s.Err()
}

// annotateError adds context to gRPC errors whose own message is not actionable.
func annotateError(address string, err error) error {
	switch status.Code(err) {
	case codes.Unimplemented:
		return fmt.Errorf("the gRPC server at %s does not implement this call: %w (%w)", address, ErrNotCoordinator, err)
	case codes.ResourceExhausted:
		if strings.Contains(err.Error(), "message larger than max") {
			return fmt.Errorf("a message to or from %s exceeds the limit of %d bytes: %w", address, mppb.MaxMessageBytes, err)
		}
	}
	return err
}

func (c ClientConfig) metadata() []string {
	if c.Token == "" {
		return nil
	}
	return []string{TokenKey, c.Token}
}

// nextConn returns the address and connection to try next.
func (c *Client) nextConn() (string, *clientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return "", nil, errors.New("coordinator client is closed")
	}
	address := c.leader
	if address == "" {
		address = c.cfg.Addresses[c.next]
	}
	conn, ok := c.conns[address]
	if !ok {
		var err error
		if conn, err = newClientConn(c.cfg, address); err != nil {
			return "", nil, fmt.Errorf("create a connection to %s: %w", address, err)
		}
		c.conns[address] = conn
	}
	return address, conn, nil
}

// redirect selects the next address after a call to address failed with err. It reports whether to
// try it without a delay, which is the case if err names a leader or the current round has
// addresses left.
func (c *Client) redirect(address string, err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := leaderHint(err); l != nil && l.Address != "" && l.Address != address {
		c.leader = l.Address
		return true
	}
	c.leader = ""
	c.next = (c.next + 1) % len(c.cfg.Addresses)
	return c.next != 0 // a round ends when the index wraps around
}

// allServersForeign reports whether every configured address has a server that is not a coordinator
// of this cluster.
func (c *Client) allServersForeign() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range c.cfg.Addresses {
		if conn := c.conns[a]; conn == nil || conn.foreignReason() == "" {
			return false
		}
	}
	return true
}

// retryState holds the backoff and logging state of one Do call.
type retryState struct {
	client       *Client
	attempts     int           // attempts since the last backoff
	backoff      time.Duration // duration of the last backoff
	lastResponse time.Time     // time of the last response, or the start of the call
	warned       bool
	replies      map[string]string // the last redirect from each address
}

const (
	minBackoff = 25 * time.Millisecond
	maxBackoff = time.Second
	warnAfter  = 3 * time.Second
)

func (retry *retryState) reset() { retry.backoff, retry.lastResponse = 0, time.Now() }

// recordResponse notes that a coordinator responded, and logs the recovery if a warning was logged.
func (retry *retryState) recordResponse(address string) {
	if retry.warned {
		outage := time.Since(retry.lastResponse).Round(time.Millisecond)
		retry.client.cfg.Logger.Info("reconnected to a coordinator", "address", address, "after", outage)
	}
	retry.warned, retry.lastResponse = false, time.Now()
}

// wait sleeps for the next backoff interval. It returns an error if ctx is done first.
func (retry *retryState) wait(ctx context.Context) error {
	if time.Since(retry.lastResponse) > warnAfter && !retry.warned {
		retry.warned = true
		retry.client.cfg.Logger.Warn(retry.describeAddresses()+"; retrying", "addresses", retry.client.cfg.Addresses)
	}
	// An election usually takes a few hundred milliseconds, so the first retries are quick.
	retry.attempts, retry.backoff = 0, min(max(minBackoff, retry.backoff*3/2), maxBackoff)
	timer := time.NewTimer(retry.backoff)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return retry.giveUp(context.Cause(ctx))
	}
}

// giveUp returns the final error of a Do call that stops because of cause.
func (retry *retryState) giveUp(cause error) error {
	return &unreachableError{text: retry.describeAddresses(), cause: cause}
}

// unreachableError describes the state of every address and wraps the cause.
type unreachableError struct {
	text  string
	cause error
}

func (u *unreachableError) Error() string { return u.text }
func (u *unreachableError) Unwrap() error { return u.cause }

// describeAddresses returns a message with the state of every known address.
func (retry *retryState) describeAddresses() string {
	c := retry.client
	c.mu.Lock()
	defer c.mu.Unlock()
	addresses := slices.Clone(c.cfg.Addresses)
	for a := range c.conns {
		if !slices.Contains(addresses, a) {
			addresses = append(addresses, a)
		}
	}
	slices.Sort(addresses[len(c.cfg.Addresses):])
	var unreachable, messages []string
	for _, a := range addresses {
		conn := c.conns[a]
		if conn == nil {
			unreachable = append(unreachable, a+" (not tried)")
			continue
		}
		switch dialErr := conn.lastDialError(); {
		case conn.foreignReason() != "":
			messages = append(messages, fmt.Sprintf("the server at %s is not a coordinator of this cluster: %s", a, conn.foreignReason()))
		case dialErr != "":
			unreachable = append(unreachable, fmt.Sprintf("%s (%s)", a, dialErr))
		case strings.Contains(retry.replies[a], cannotLead):
			messages = append(messages, fmt.Sprintf("the coordinator at %s %s", a, retry.replies[a]))
		case conn.GetState() == connectivity.Ready:
			messages = append(messages, fmt.Sprintf("the coordinator at %s has no leader: leader election needs a quorum; "+
				"check that a majority of the coordinators is running", a))
		default:
			unreachable = append(unreachable, a+" (connection lost)")
		}
	}
	var parts []string
	if len(unreachable) > 0 {
		parts = append(parts, fmt.Sprintf("cannot reach a coordinator at %s; is `mp coordinator` running there?",
			strings.Join(unreachable, " or at ")))
	}
	return strings.Join(append(messages, parts...), "; ")
}
