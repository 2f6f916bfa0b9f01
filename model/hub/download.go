package hub

import (
	"cmp"
	"context"
	"crypto/sha1"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"

	"mp/internal/atomicfile"
	"mp/internal/ctxtime"
	"mp/internal/fspath"
	"mp/internal/transfer"
)

// download stores a file in the snapshot of its commit.
func (r *repo) download(ctx context.Context, name string, file metadata) error {
	if err := r.prepareCache(); err != nil {
		return err
	}
	unlock, err := r.lockBlob(ctx, file.etag)
	if err != nil {
		return err
	}
	defer unlock()
	blob := r.blobPath(file.etag)
	path := r.snapshotPath(file.commit, name)
	if fspath.Exists(path) { // another process has finished the download
		return nil
	}
	isCached, err := r.checkCached(blob)
	if err != nil {
		return err
	}
	if !isCached {
		if err := r.downloadBlob(ctx, name, file); err != nil {
			return err
		}
	}
	return r.linkBlob(blob, path, !isCached)
}

// downloadBlob downloads a file's content. An interrupted download resumes, in this call or a later one.
func (r *repo) downloadBlob(ctx context.Context, name string, file metadata) error {
	path := r.blobPath(file.etag)
	partial, err := transfer.Open(path)
	for errors.Is(err, atomicfile.ErrBusy) && ctxtime.Sleep(ctx, lockPollInterval) == nil {
		partial, err = transfer.Open(path)
	}
	if err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	if fspath.Exists(path) { // another process has finished the download
		partial.Discard()
		return nil
	}

	download := transfer.Download{
		To: partial, IdleTimeout: cmp.Or(r.StallTimeout, defaultStallTimeout),
		Request: func(ctx context.Context, offset int64) (*transfer.Response, error) {
			return r.requestBlob(ctx, r.fileURL(file.commit, name), name, offset)
		},
		WaitToRetry: func(ctx context.Context, f transfer.Failure) error { return r.waitToRetry(ctx, f.Err, f.Retries) },
	}
	if err := download.Run(ctx); err != nil {
		if partial.Offset() == 0 {
			partial.Discard()
			return err
		}
		return errors.Join(fmt.Errorf("%w; run the command again to resume", err), partial.Close())
	}

	if err := verifyDownload(partial.File, file); err != nil {
		partial.Discard()
		return err
	}
	return partial.Commit()
}

// requestBlob requests a file's bytes from offset on, and shows the progress of a large one.
func (r *repo) requestBlob(ctx context.Context, address, name string, offset int64) (*transfer.Response, error) {
	response, err := r.request(ctx, http.MethodGet, address, offset)
	if err != nil {
		return nil, err
	}
	switch response.StatusCode {
	case http.StatusRequestedRangeNotSatisfiable: // the file is complete, or verifyDownload will reject it
		response.Body.Close()
		return nil, nil
	case http.StatusOK: // the server ignores ranges
		offset = 0
	}

	add := func(int64) {}
	finish := func() {}
	if response.ContentLength > 1<<20 {
		add, finish = r.Progress("download "+r.name+"/"+name, offset+response.ContentLength)
	}
	add(offset)
	return &transfer.Response{
		Body: response.Body, FromStart: offset == 0,
		OnWrite: func(n int) {
			offset += int64(n)
			add(int64(n))
		},
		Finish: func(readErr, writeErr error) error {
			finish()
			if readErr != nil {
				return fmt.Errorf("%w: the connection broke after %d bytes: %v", errUnreachable, offset, readErr)
			}
			return writeErr
		},
	}, nil
}

// verifyDownload checks a file against its ETag, which is the SHA-256 of a large file or the Git
// object ID of a small one. For the other ETags that mirrors send, it checks the size.
func verifyDownload(f *os.File, file metadata) error {
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	sum := sha256.New()
	switch {
	case isHex(file.etag, 40):
		sum = sha1.New()
		fmt.Fprintf(sum, "blob %d\x00", size)
	case isHex(file.etag, 64):
	case file.size >= 0 && size != file.size:
		return fmt.Errorf("size mismatch: the hub lists %d bytes, but the download has %d and was discarded; run the command again", file.size, size)
	default:
		return nil
	}
	if _, err := io.Copy(sum, io.NewSectionReader(f, 0, size)); err != nil {
		return err
	}
	if got := fmt.Sprintf("%x", sum.Sum(nil)); got != file.etag {
		return fmt.Errorf("checksum mismatch: the hub lists %.12s, but the download has %.12s and was discarded; run the command again",
			file.etag, got)
	}
	return nil
}
