package transfer

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

func openPartial(t *testing.T) *Partial {
	t.Helper()
	p, err := Open(filepath.Join(t.TempDir(), "file"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Discard)
	return p
}

func TestDownloadResumes(t *testing.T) {
	const want = "abcdef"
	type reply struct {
		text      string
		fromStart bool
	}
	type attempt struct{ offset, retries, withoutProgress int }
	for _, c := range []struct {
		name    string
		replies []reply // all but the last end in an error
		want    []attempt
	}{
		{"progress resets the counts", []reply{{}, {}, {text: "ab"}, {}, {text: "cdef"}}, []attempt{{}, {0, 0, 1}, {0, 1, 2}, {2, 0, 0}, {2, 1, 1}}},
		{"a broken repetition loses nothing", []reply{{text: "abcd"}, {"a", true}, {text: "ef"}}, []attempt{{}, {4, 0, 0}, {4, 1, 1}}},
		{"a complete repetition truncates", []reply{{text: "12345678"}, {want, true}}, []attempt{{}, {8, 0, 0}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			var got []attempt
			var last Failure
			d := Download{To: openPartial(t), IdleTimeout: time.Minute}
			d.Request = func(_ context.Context, offset int64) (*Response, error) {
				r := c.replies[len(got)]
				got = append(got, attempt{int(offset), last.Retries, last.WithoutProgress})
				var body io.Reader = strings.NewReader(r.text)
				if len(got) < len(c.replies) {
					body = io.MultiReader(body, iotest.ErrReader(io.ErrUnexpectedEOF))
				}
				return &Response{Body: io.NopCloser(body), FromStart: r.fromStart}, nil
			}
			d.WaitToRetry = func(_ context.Context, f Failure) error {
				last = f
				return nil
			}
			if err := d.Run(t.Context()); err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("got the attempts %v, want %v", got, c.want)
			}
			if content, _ := os.ReadFile(d.To.File.Name()); string(content) != want {
				t.Errorf("got %q, want %q", content, want)
			}
			if err := d.To.Verify(t.Context(), int64(len(want)), fmt.Sprintf("%x", sha256.Sum256([]byte(want)))); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestDownloadTellsIdleTimeoutFromDeadline(t *testing.T) {
	for deadline, want := range map[time.Duration]bool{time.Second: false, time.Hour: true} {
		t.Run(deadline.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), deadline)
				defer cancel()
				d := Download{To: openPartial(t), IdleTimeout: time.Minute}
				d.Request = func(ctx context.Context, _ int64) (*Response, error) {
					<-ctx.Done()
					return nil, context.Cause(ctx)
				}
				d.WaitToRetry = func(_ context.Context, f Failure) error {
					if f.TimedOut != want {
						t.Errorf("TimedOut is %v, want %v", f.TimedOut, want)
					}
					return f.Err
				}
				if d.Run(ctx) == nil {
					t.Error("the download succeeded without data")
				}
			})
		})
	}
}
