package archive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/internal/atomicfile"
	"mp/internal/transfer"
)

// origin is what is known of the file that a .part is a part of; it lies beside it, so that a later call can tell
// whether the server still has the same file.
type origin struct {
	URL          string `json:"url"`
	Size         int64  `json:"size"` // -1 when unknown
	ETag         string `json:"etag"`
	LastModified string `json:"last_modified"`
}

// same says whether the answer o comes from the file that p was begun with.
func (p origin) same(o origin) bool {
	return p.URL == o.URL && p.ETag == o.ETag && p.LastModified == o.LastModified && (p.Size == o.Size || o.Size < 0)
}

// validator is the value for If-Range: a strong ETag or a date. Weak ETags are not allowed there (RFC 9110, 13.1.5).
func (p origin) validator() string {
	if p.ETag != "" && !strings.HasPrefix(p.ETag, "W/") {
		return p.ETag
	}
	return p.LastModified
}

// download is a file on its way.
type download struct {
	FetchConfig
	url   string
	last  bool // no other address is left
	part  *transfer.Partial
	from  origin
	plain bool // the server's last answer came without encryption
}

// noteSuffix follows the path of a file whose .part has its origin there.
const noteSuffix = ".part.json"

func (d *download) notePath() string { return d.Path + noteSuffix }

// advice ends the errors of servers that have nothing.
func (d *download) advice() string {
	if !d.last {
		return ""
	}
	return "; specify a mirror with --url"
}

// restore discards what an earlier call left, unless the server can be asked whether it is of the same file.
func (d *download) restore() error {
	d.from = origin{Size: -1}
	note, err := os.ReadFile(d.notePath())
	if err != nil || json.Unmarshal(note, &d.from) != nil || d.from.URL != d.url || d.from.validator() == "" && d.from.Size < 0 {
		return d.reset(origin{Size: -1})
	}
	return nil
}

// reset discards the bytes received and starts the file o.
func (d *download) reset(o origin) error {
	d.from = o
	if err := d.part.Reset(); err != nil {
		return fmt.Errorf("%w %s: %w", errWriting, d.part.File.Name(), err)
	}
	return nil
}

// forget removes the .part and its note.
func (d *download) forget() {
	os.Remove(d.notePath())
	d.part.Discard()
}

// run asks until the file is complete.
func (d *download) run(ctx context.Context) error {
	tries, wait := d.Tries, d.Wait
	switch {
	case tries > 0:
	case d.last:
		tries = 5
	default:
		tries = 2
	}
	if wait <= 0 {
		wait = time.Second
	}
	pause := wait
	for failed := 0; ; {
		before := d.part.Offset()
		err := d.ask(ctx)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, data.ErrData) || errors.Is(err, errWriting):
			return err
		case ctx.Err() != nil:
			return d.stopped(ctx.Err())
		case d.part.Offset() > before:
			failed, pause = 0, wait
		default:
			failed++
		}
		if failed >= tries {
			return d.stopped(fmt.Errorf("%d consecutive attempts failed, the last with: %w", failed, err))
		}
		select {
		case <-ctx.Done():
			return d.stopped(ctx.Err())
		case <-time.After(pause):
		}
		pause = min(2*pause, 30*time.Second)
	}
}

// stopped explains what the next call can build on.
func (d *download) stopped(err error) error {
	switch {
	case d.part.Offset() == 0 && d.last:
		return fmt.Errorf("%w; check the network, or specify a mirror with --url", err)
	case d.part.Offset() == 0:
		return err
	}
	return fmt.Errorf("%w; %d bytes are kept; run the same command to resume", err, d.part.Offset())
}

// errWriting marks failures of the disk, which another request does not solve.
var errWriting = errors.New("write")

// ask sends one request and takes what it brings; nil means that the file is complete. A connection that falls silent is
// cut.
func (d *download) ask(ctx context.Context) error {
	silence := d.Silence
	if silence <= 0 {
		silence = time.Minute
	}
	inner, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(silence, cancel)
	defer watchdog.Stop()
	err := d.exchange(inner, func() { watchdog.Reset(silence) })
	if errors.Is(err, context.Canceled) && ctx.Err() == nil {
		return fmt.Errorf("the server sent nothing for %v", silence)
	}
	return err
}

// exchange is one request and its answer; it calls alive whenever something arrives.
func (d *download) exchange(ctx context.Context, alive func()) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, d.url, nil)
	if err != nil {
		return data.Errorf("%w", err)
	}
	if s := req.URL.Scheme; s != "http" && s != "https" || req.URL.Host == "" {
		return data.Errorf("the address must begin with http:// or https://")
	}
	req.Header.Set("Accept-Encoding", "identity") // sizes and ranges are those of the file itself
	if d.part.Offset() > 0 {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-", d.part.Offset()))
		if v := d.from.validator(); v != "" {
			req.Header.Set("If-Range", v)
		}
	}
	client := d.Client
	if client == nil {
		client = http.DefaultClient
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	d.plain = resp.TLS == nil
	done, err := d.accept(resp)
	if done || err != nil {
		return err
	}
	return d.copy(resp.Body, alive)
}

// accept looks at an answer's head and decides where its bytes belong. done means that nothing is left to fetch.
func (d *download) accept(resp *http.Response) (done bool, err error) {
	o := origin{URL: d.url, Size: -1, ETag: resp.Header.Get("ETag"), LastModified: resp.Header.Get("Last-Modified")}
	switch resp.StatusCode {
	case http.StatusPartialContent:
		from, total, ok := parseContentRange(resp.Header.Get("Content-Range"))
		o.Size = total
		if !ok || from != d.part.Offset() || !d.from.same(o) {
			return false, d.begin(origin{Size: -1}, "the server's file changed")
		}
		return false, nil
	case http.StatusOK: // all of it: the first time, or no ranges here, or another file
		o.Size = resp.ContentLength
		return false, d.begin(o, "")
	case http.StatusRequestedRangeNotSatisfiable:
		_, total, _ := parseContentRange(resp.Header.Get("Content-Range"))
		if total == d.part.Offset() && total == d.from.Size {
			return true, nil
		}
		return false, d.begin(origin{Size: -1}, "the server's file changed")
	case http.StatusTooManyRequests, http.StatusRequestTimeout, http.StatusInternalServerError, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return false, fmt.Errorf("the server returned %s", resp.Status)
	}
	return false, data.Errorf("the server returned %s%s", resp.Status, d.advice())
}

// begin throws away what has arrived and starts the file o. With a reason the present answer is of no use.
func (d *download) begin(o origin, reason string) error {
	if err := d.reset(o); err != nil {
		return err
	}
	if reason != "" {
		return fmt.Errorf("%s: starting again", reason)
	}
	if err := d.checkSpace(); err != nil {
		return err
	}
	note, err := json.Marshal(o)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(d.notePath(), note, 0o644); err != nil {
		return fmt.Errorf("%w: %w", errWriting, err)
	}
	return nil
}

// checkSpace refuses a file that is larger than the space left on the disk.
func (d *download) checkSpace() error {
	var s unix.Statfs_t
	if err := unix.Statfs(filepath.Dir(d.Path), &s); err != nil || d.from.Size < 0 {
		return nil // the write itself will fail
	}
	if free := int64(s.Bavail) * int64(s.Bsize); free < d.from.Size {
		return fmt.Errorf("%w %s: %.2f GB are free and it needs %.2f GB", errWriting, d.Path, float64(free)/1e9, float64(d.from.Size)/1e9)
	}
	return nil
}

// copy appends body to what has arrived, calling alive at every piece.
func (d *download) copy(body io.Reader, alive func()) error {
	buf := make([]byte, 256<<10)
	for {
		n, err := body.Read(buf)
		if n > 0 {
			alive()
			if _, err := d.part.Write(buf[:n]); err != nil {
				return fmt.Errorf("%w %s: %w", errWriting, d.part.File.Name(), err)
			}
			if d.Progress != nil {
				d.Progress(d.part.Offset(), max(d.from.Size, 0))
			}
		}
		switch {
		case err == io.EOF && d.from.Size >= 0 && d.part.Offset() < d.from.Size:
			return fmt.Errorf("the connection ended after %d of %d bytes", d.part.Offset(), d.from.Size)
		case err == io.EOF && d.from.Size >= 0 && d.part.Offset() > d.from.Size:
			return errors.Join(fmt.Errorf("the server sent more than its %d bytes", d.from.Size), d.reset(d.from))
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		}
	}
}

// parseContentRange reads `bytes 5-9/10` or `bytes */10`; total is -1 for `*`.
func parseContentRange(s string) (from, total int64, ok bool) {
	s, found := strings.CutPrefix(s, "bytes ")
	span, size, found2 := strings.Cut(s, "/")
	if !found || !found2 {
		return 0, -1, false
	}
	total, err := strconv.ParseInt(size, 10, 64)
	if err != nil {
		total = -1
	}
	first, _, _ := strings.Cut(span, "-")
	from, err = strconv.ParseInt(first, 10, 64)
	return from, total, err == nil
}
