package archive

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/internal/atomicfile"
	"mp/internal/ctxtime"
	"mp/internal/perm"
	"mp/internal/transfer"
)

// remoteFile identifies the server's file that an incomplete download (PATH.part) is a prefix of.
// It is saved next to the download, so that a later call can check that the server still has the
// same file.
type remoteFile struct {
	URL          string `json:"url"`
	Size         int64  `json:"size"` // -1 when unknown
	ETag         string `json:"etag"`
	LastModified string `json:"last_modified"`
}

// matches reports whether o, taken from a response, describes the same file as p.
func (p remoteFile) matches(o remoteFile) bool {
	sameValidators := p.ETag == o.ETag && p.LastModified == o.LastModified
	sameSize := p.Size == o.Size || o.Size < 0
	return p.URL == o.URL && sameValidators && sameSize
}

// validator returns the value for If-Range: a strong ETag or a date. Weak ETags are not allowed
// there (RFC 9110, 13.1.5).
func (p remoteFile) validator() string {
	if p.ETag != "" && !strings.HasPrefix(p.ETag, "W/") {
		return p.ETag
	}
	return p.LastModified
}

// download is the state of fetching a file from one URL.
type download struct {
	FetchConfig
	url         string
	isLastURL   bool // no fallback URL remains
	partial     *transfer.Partial
	remote      remoteFile
	unencrypted bool // the last response did not use TLS
}

// metadataSuffix is appended to the target path to name the file that stores the remoteFile.
const metadataSuffix = ".part.json"

func (d *download) metadataPath() string { return d.Path + metadataSuffix }

// mirrorHint returns the advice to append to an error, or "" if another URL remains to be tried.
func (d *download) mirrorHint() string {
	if !d.isLastURL {
		return ""
	}
	return "; specify a mirror with --url"
}

// loadMetadata prepares to resume an earlier download. It discards the partial file if there is no
// way to check that the server still has the same file.
func (d *download) loadMetadata() error {
	d.remote = remoteFile{Size: -1}
	metadata, err := os.ReadFile(d.metadataPath())
	isSameURL := err == nil && json.Unmarshal(metadata, &d.remote) == nil && d.remote.URL == d.url
	canValidate := d.remote.validator() != "" || d.remote.Size >= 0
	if !isSameURL || !canValidate {
		return d.reset(remoteFile{Size: -1})
	}
	return nil
}

// reset discards the received bytes and expects the file o.
func (d *download) reset(o remoteFile) error {
	d.remote = o
	if err := d.partial.Reset(); err != nil {
		return fmt.Errorf("%w %s: %w", errWriting, d.partial.File.Name(), err)
	}
	return nil
}

// discard removes the partial file and its metadata.
func (d *download) discard() {
	os.Remove(d.metadataPath())
	d.partial.Discard()
}

// run downloads the rest of the file.
func (d *download) run(ctx context.Context) error {
	if d.MaxAttempts <= 0 {
		d.MaxAttempts = 2 // fall back to the next URL quickly
		if d.isLastURL {
			d.MaxAttempts = 5
		}
	}
	d.RetryDelay = cmp.Or(d.RetryDelay, time.Second)
	d.IdleTimeout = cmp.Or(d.IdleTimeout, time.Minute)
	return transfer.Download{To: d.partial, IdleTimeout: d.IdleTimeout, Request: d.request, WaitToRetry: d.waitToRetry}.Run(ctx)
}

// waitToRetry backs off exponentially. It does not retry ErrData or disk errors.
func (d *download) waitToRetry(ctx context.Context, f transfer.Failure) error {
	err := f.Err
	if f.TimedOut {
		err = fmt.Errorf("the server sent nothing for %v", d.IdleTimeout)
	}
	switch {
	case errors.Is(err, data.ErrData) || errors.Is(err, errWriting):
		return err
	case ctx.Err() != nil:
		return d.withResumeHint(ctx.Err())
	case f.WithoutProgress >= d.MaxAttempts:
		return d.withResumeHint(fmt.Errorf("%d consecutive attempts failed, the last with: %w", f.WithoutProgress, err))
	}

	backoff := d.RetryDelay
	for range f.Retries {
		backoff = min(2*backoff, 30*time.Second)
	}
	if err := ctxtime.Sleep(ctx, backoff); err != nil {
		return d.withResumeHint(err)
	}
	return nil
}

// withResumeHint adds advice to err, depending on whether the download can be resumed.
func (d *download) withResumeHint(err error) error {
	switch {
	case d.partial.Offset() == 0 && d.isLastURL:
		return fmt.Errorf("%w; check the network, or specify a mirror with --url", err)
	case d.partial.Offset() == 0:
		return err
	}
	return fmt.Errorf("%w; %d bytes are kept; run the same command to resume", err, d.partial.Offset())
}

// errWriting marks disk errors, which are not retried.
var errWriting = errors.New("write")

// request requests the bytes from offset on. It returns no response if the file is complete.
func (d *download) request(ctx context.Context, offset int64) (*transfer.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, d.url, nil)
	if err != nil {
		return nil, data.Errorf("%w", err)
	}
	isHTTP := req.URL.Scheme == "http" || req.URL.Scheme == "https"
	if !isHTTP || req.URL.Host == "" {
		return nil, data.Errorf("the address must begin with http:// or https://")
	}

	req.Header.Set("Accept-Encoding", "identity") // sizes and ranges must refer to the file's own bytes
	if offset > 0 {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
		if v := d.remote.validator(); v != "" {
			req.Header.Set("If-Range", v)
		}
	}

	resp, err := cmp.Or(d.Client, http.DefaultClient).Do(req)
	if err != nil {
		return nil, err
	}

	d.unencrypted = resp.TLS == nil
	done, err := d.handleHeaders(resp)
	if done || err != nil {
		resp.Body.Close()
		return nil, err
	}
	return &transfer.Response{Body: resp.Body, OnWrite: d.reportProgress, Finish: d.checkBody}, nil
}

// handleHeaders decides from a response's headers whether its body continues the partial file or
// replaces it. done reports that the file is already complete.
func (d *download) handleHeaders(resp *http.Response) (done bool, err error) {
	o := remoteFile{URL: d.url, Size: -1, ETag: resp.Header.Get("ETag"), LastModified: resp.Header.Get("Last-Modified")}
	switch resp.StatusCode {
	case http.StatusPartialContent:
		from, total, ok := parseContentRange(resp.Header.Get("Content-Range"))
		o.Size = total
		if !ok || from != d.partial.Offset() || !d.remote.matches(o) {
			return false, d.restart(remoteFile{Size: -1}, "the server's file changed")
		}
		return false, nil
	case http.StatusOK: // the entire file: a first request, no range support, or a changed file
		o.Size = resp.ContentLength
		return false, d.restart(o, "")
	case http.StatusRequestedRangeNotSatisfiable:
		_, total, _ := parseContentRange(resp.Header.Get("Content-Range"))
		if total == d.partial.Offset() && total == d.remote.Size {
			return true, nil
		}
		return false, d.restart(remoteFile{Size: -1}, "the server's file changed")
	case http.StatusTooManyRequests, http.StatusRequestTimeout, http.StatusInternalServerError,
		http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return false, fmt.Errorf("the server returned %s", resp.Status)
	}
	return false, data.Errorf("the server returned %s%s", resp.Status, d.mirrorHint())
}

// restart discards the received bytes and starts downloading the file o. If reason is not empty,
// the current response is unusable and restart returns a retryable error. Otherwise it checks the
// free space and saves o as the download's metadata.
func (d *download) restart(o remoteFile, reason string) error {
	if err := d.reset(o); err != nil {
		return err
	}
	if reason != "" {
		return fmt.Errorf("%s: starting again", reason)
	}
	if err := d.checkSpace(); err != nil {
		return err
	}

	metadata, err := json.Marshal(o)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(d.metadataPath(), metadata, perm.File); err != nil {
		return fmt.Errorf("%w: %w", errWriting, err)
	}
	return nil
}

// checkSpace returns an error if the file is larger than the free disk space.
func (d *download) checkSpace() error {
	var s unix.Statfs_t
	if err := unix.Statfs(filepath.Dir(d.Path), &s); err != nil || d.remote.Size < 0 {
		return nil // unknown; a full disk will fail the write
	}
	if free := int64(s.Bavail) * int64(s.Bsize); free < d.remote.Size {
		return fmt.Errorf("%w %s: %.2f GB are free and it needs %.2f GB", errWriting, d.Path, float64(free)/1e9, float64(d.remote.Size)/1e9)
	}
	return nil
}

func (d *download) reportProgress(int) {
	if d.Progress != nil {
		d.Progress(d.partial.Offset(), max(d.remote.Size, 0))
	}
}

// checkBody returns an error unless a response has completed the file.
func (d *download) checkBody(readErr, writeErr error) error {
	switch {
	case writeErr != nil:
		return fmt.Errorf("%w %s: %w", errWriting, d.partial.File.Name(), writeErr)
	case readErr != nil || d.remote.Size < 0:
		return readErr
	case d.partial.Offset() < d.remote.Size:
		return fmt.Errorf("the connection ended after %d of %d bytes", d.partial.Offset(), d.remote.Size)
	case d.partial.Offset() > d.remote.Size:
		return errors.Join(fmt.Errorf("the server sent more than its %d bytes", d.remote.Size), d.reset(d.remote))
	}
	return nil
}

// parseContentRange parses `bytes 5-9/10` or `bytes */10`. total is -1 if it is unknown.
func parseContentRange(s string) (from, total int64, ok bool) {
	s, found := strings.CutPrefix(s, "bytes ")
	byteRange, size, found2 := strings.Cut(s, "/")
	if !found || !found2 {
		return 0, -1, false
	}
	total, err := strconv.ParseInt(size, 10, 64)
	if err != nil {
		total = -1
	}
	first, _, _ := strings.Cut(byteRange, "-")
	from, err = strconv.ParseInt(first, 10, 64)
	return from, total, err == nil
}
