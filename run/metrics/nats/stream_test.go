package nats

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"mp/run/metrics"
	"mp/test/testutil"
)

// startExternalServer runs nats-server with a configuration file, and returns its address.
func startExternalServer(t *testing.T, config string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "nats.conf")
	if err := os.WriteFile(file, []byte("listen: \"127.0.0.1:-1\"\n"+config), 0o600); err != nil {
		t.Fatal(err)
	}
	options, err := server.ProcessConfigFile(file)
	if err != nil {
		t.Fatal(err)
	}
	options.NoSigs = true
	s, err := server.NewServer(options)
	if err != nil {
		t.Fatal(err)
	}

	s.Start()
	t.Cleanup(s.Shutdown)
	if !s.ReadyForConnections(time.Minute) {
		t.Fatal("the server has not started")
	}
	return s.Addr().String()
}

func TestMissingJetStreamIsNamed(t *testing.T) {
	t.Parallel()
	const account = "accounts { plain { users [{user: u, password: p}] } }\n"
	tests := map[string]struct{ config, user, remedy string }{
		"default server": {remedy: "--jetstream"},
		"no storage":     {config: fmt.Sprintf("jetstream { store_dir: %q, max_file: 1MB }", t.TempDir()), remedy: "raise max_file"},
		"account":        {config: account + fmt.Sprintf("jetstream { store_dir: %q }", t.TempDir()), user: "u:p@", remedy: "NATS account"},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			url := "nats://" + test.user + startExternalServer(t, test.config)
			awaitWarning := func(t *testing.T, log *logBuffer) {
				testutil.WaitUntil(t, "a warning", func() bool { return strings.Contains(log.String(), "WARN") })
				if got := log.String(); !strings.Contains(got, test.remedy) {
					t.Errorf("got the log %q, want %q", got, test.remedy)
				}
			}

			t.Run("recorder", func(t *testing.T) {
				var log logBuffer
				c := DefaultRecorderConfig(url, "recorder")
				c.Logger = log.logger()
				r, _ := startRecorder(t, c, func(string) (metrics.Sink, error) { return nil, nil })

				awaitWarning(t, &log)
				if err := r.CheckJetStream(); !errors.Is(err, ErrNoJetStream) {
					t.Errorf("got %v, want %v", err, ErrNoJetStream)
				}
			})
			t.Run("follower", func(t *testing.T) {
				if name == "no storage" {
					t.Skip("a follower does not create the stream")
				}
				var log logBuffer
				f, err := NewFollower(FollowConfig{URL: url, Job: "job-1", Kinds: []metrics.Kind{metrics.KindStep}, Logger: log.logger()})
				if err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan error)
				go func() { done <- f.Run(ctx, func(metrics.Event) {}, func() {}) }()

				awaitWarning(t, &log)
				cancel()
				<-done
			})
		})
	}
}

func TestStreamFitsTheServersStorage(t *testing.T) {
	t.Parallel()
	const account = "accounts { a { jetstream { %s }, users [{user: u, password: p}] } }\nno_auth_user: u\n"
	tests := map[string]struct {
		server, account string
		wantMiB         int64
	}{
		"server":      {server: "max_file: 1GB", wantMiB: 768},
		"account":     {server: "max_file: 8GB", account: fmt.Sprintf(account, "max_file: 64MB"), wantMiB: 48},
		"each stream": {server: "max_file: 8GB", account: fmt.Sprintf(account, "disk_max_stream_bytes: 100MB"), wantMiB: 96},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			url := "nats://" + startExternalServer(t, test.account+fmt.Sprintf("jetstream { store_dir: %q, %s }", t.TempDir(), test.server))
			var log logBuffer
			c := testSinkConfig(url, "job-1", "1")
			c.Logger = log.logger()
			sink := newSink(t, c)
			sink.Emit(stepEvent(1))

			testutil.WaitUntil(t, "the warning of the size", func() bool { return strings.Contains(log.String(), "newest") })
			if got, want := log.String(), fmt.Sprintf("newest %d MiB", test.wantMiB); !strings.Contains(got, want) {
				t.Fatalf("got the log %q, want %q", got, want)
			}
			sink.Flush()
			if got := streamState(t, url).Msgs; got != 1 {
				t.Errorf("got %d stored events, want 1", got)
			}
		})
	}
}
