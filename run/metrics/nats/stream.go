package nats

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	client "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"mp/internal/badinput"
)

// retention holds a stream's retention limits.
type retention struct {
	bytes int64
	age   time.Duration
}

// duplicatesWindow is how long the server remembers message IDs for deduplication. This costs about
// 100 bytes per message.
const duplicatesWindow = 10 * time.Minute

// streamConfig returns the configuration of a stream with these limits.
func (b retention) streamConfig() jetstream.StreamConfig {
	return jetstream.StreamConfig{
		Name: streamName, Description: "what happens in runs of mp", Subjects: []string{streamSubjects},
		Storage: jetstream.FileStorage, Retention: jetstream.LimitsPolicy, Discard: jetstream.DiscardOld,
		MaxBytes: b.bytes, MaxAge: b.age, Duplicates: min(duplicatesWindow, b.age), AllowDirect: true,
	}
}

// getOrCreateStream returns the stream, creating it if needed. It does not modify an existing stream.
func getOrCreateStream(ctx context.Context, js jetstream.JetStream, log *slog.Logger) (jetstream.Stream, error) {
	stream, err := js.Stream(ctx, streamName)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		stream, err = createStream(ctx, js, log)
		if errors.Is(err, jetstream.ErrStreamNameAlreadyInUse) { // another client has just created it
			stream, err = js.Stream(ctx, streamName)
		}
	}
	if err != nil {
		return nil, explainStreamError(err)
	}
	return stream, nil
}

// A server without room for defaultMaxBytes gets a stream between these sizes. They are not powers of two, as limits
// usually are: a stream that fills its account's limit exactly rejects new events instead of discarding old ones.
const (
	maxReducedBytes = defaultMaxBytes / 4 * 3
	minReducedBytes = 6 << 20
)

// createStream creates the stream with the default limits, or else halves its size until the server accepts it.
// Clients cannot query the storage that a server has left.
func createStream(ctx context.Context, js jetstream.JetStream, log *slog.Logger) (jetstream.Stream, error) {
	mayFitIfSmaller := func(err error) bool { return hasErrorCode(err, codeStorageExceeded, codeStreamTooLarge, codeNoPeers) }

	limits := retention{bytes: defaultMaxBytes, age: defaultMaxAge}
	stream, err := js.CreateStream(ctx, limits.streamConfig())
	for limits.bytes = maxReducedBytes; mayFitIfSmaller(err) && limits.bytes >= minReducedBytes; limits.bytes /= 2 {
		stream, err = js.CreateStream(ctx, limits.streamConfig())
		if err == nil {
			log.Warn(fmt.Sprintf("NATS lacks storage for %d GiB of metrics, so stream %s keeps only the newest %d MiB; "+
				"to keep more, raise JetStream's max_file and then the stream's max_bytes", defaultMaxBytes>>30, streamName, limits.bytes>>20))
		}
	}
	return stream, err
}

// JetStream's error codes for a stream that is too large.
const (
	codeNoPeers         jetstream.ErrorCode = 10005 // from a NATS cluster; its description gives the cause, which may be another
	codeStorageExceeded jetstream.ErrorCode = 10047 // of the server or the account
	codeStreamTooLarge  jetstream.ErrorCode = 10122 // for the account's limit on each stream
)

func hasErrorCode(err error, codes ...jetstream.ErrorCode) bool {
	refusal, ok := errors.AsType[*jetstream.APIError](err)
	return ok && slices.Contains(codes, refusal.ErrorCode)
}

// ErrNoJetStream is wrapped by the errors of a server that cannot store events.
var ErrNoJetStream = badinput.New("no metrics are kept")

// explainStreamError wraps the error of a request for the stream.
func explainStreamError(err error) error {
	switch {
	case errors.Is(err, jetstream.ErrJetStreamNotEnabledForAccount):
		return fmt.Errorf("JetStream is not enabled, so %w: enable it for this NATS account, or omit the coordinator's --nats", ErrNoJetStream)
	case errors.Is(err, jetstream.ErrJetStreamNotEnabled), errors.Is(err, client.ErrNoResponders):
		return fmt.Errorf("JetStream is not enabled, so %w: start nats-server with --jetstream, or omit the coordinator's --nats", ErrNoJetStream)
	case hasErrorCode(err, codeStorageExceeded, codeStreamTooLarge):
		return fmt.Errorf("JetStream has less than %d MiB of storage left, so %w: "+
			"raise max_file of the NATS server or account by %d GiB, or omit the coordinator's --nats",
			minReducedBytes>>20, ErrNoJetStream, defaultMaxBytes>>30)
	}
	return fmt.Errorf("find stream %s: %w", streamName, err)
}
