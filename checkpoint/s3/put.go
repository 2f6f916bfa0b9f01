package s3

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"
)

// The client sends a piece again where the server says SlowDown or the connection breaks, if it can go back to its beginning. It must not
// compute the checksum on the way: of a second attempt it would send that of the first, and the server would refuse what is right.
const (
	checksumHeader    = "X-Amz-Checksum-Crc32c"
	checksumAlgorithm = "X-Amz-Checksum-Algorithm"
)

// partsAtOnce is how many parts of an object are on their way.
const partsAtOnce = 3

// Put stores an object. One that is larger than a part goes in parts, several at once if from is an io.ReaderAt, which is then read from its
// beginning.
func (s *Store) Put(ctx context.Context, key string, from io.Reader, size int64) error {
	var err error
	if part := int64(s.cfg.PartBytes); size > part && !s.google {
		err = s.putParts(ctx, s.object(key), from, size, part)
	} else {
		err = s.putWhole(ctx, s.object(key), from, size)
	}
	if err != nil {
		return s.say("store", key, err)
	}
	return nil
}

// piece is something that can be sent more than once.
type piece struct {
	io.ReadSeeker
	size int64
	sum  string // CRC-32C in base64
}

// take returns the bytes of from at an offset. What can only be read once is held in memory.
func take(from io.Reader, offset, size int64) (piece, error) {
	p := piece{size: size}
	if at, ok := from.(io.ReaderAt); ok {
		p.ReadSeeker = io.NewSectionReader(at, offset, size)
	} else {
		text := make([]byte, size)
		if n, err := io.ReadFull(from, text); err != nil {
			return p, fmt.Errorf("read at byte %d: %w", offset+int64(n), err)
		}
		p.ReadSeeker = bytes.NewReader(text)
	}
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	n, err := io.Copy(sum, p)
	if err == nil && n != size {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return p, fmt.Errorf("read at byte %d: %w", offset+n, err)
	}
	p.sum = base64.StdEncoding.EncodeToString(sum.Sum(nil))
	_, err = p.Seek(0, io.SeekStart)
	return p, err
}

func (s *Store) putWhole(ctx context.Context, object string, from io.Reader, size int64) error {
	options := minio.PutObjectOptions{ContentType: "application/octet-stream", DisableMultipart: true}
	p, err := take(from, 0, size)
	if err != nil {
		return err
	}
	if !s.cfg.NoChecksums {
		options.UserMetadata = map[string]string{checksumHeader: p.sum}
	}
	_, err = s.client.Client.PutObject(ctx, s.cfg.Bucket, object, p.ReadSeeker, size, options)
	return err
}

func (s *Store) putParts(ctx context.Context, object string, from io.Reader, size, part int64) (err error) {
	options := minio.PutObjectOptions{ContentType: "application/octet-stream"}
	if !s.cfg.NoChecksums {
		options.UserMetadata = map[string]string{checksumAlgorithm: "CRC32C"}
	}
	upload, err := s.client.NewMultipartUpload(ctx, s.cfg.Bucket, object, options)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil { // also when ctx has ended
			s.client.AbortMultipartUpload(context.WithoutCancel(ctx), s.cfg.Bucket, object, upload)
		}
	}()
	parts := make([]minio.CompletePart, (size+part-1)/part)
	group, sending := errgroup.WithContext(ctx)
	group.SetLimit(partsAtOnce)
	for i := range parts {
		offset := int64(i) * part
		p, err := take(from, offset, min(part, size-offset))
		if err != nil {
			group.Go(func() error { return err })
			break
		}
		if sending.Err() != nil {
			break
		}
		group.Go(func() error {
			options := minio.PutObjectPartOptions{}
			if !s.cfg.NoChecksums {
				options.CustomHeader = http.Header{checksumHeader: {p.sum}}
				parts[i].ChecksumCRC32C = p.sum
			}
			sent, err := s.client.PutObjectPart(sending, s.cfg.Bucket, object, upload, i+1, p.ReadSeeker, p.size, options)
			parts[i].PartNumber, parts[i].ETag = i+1, sent.ETag
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	_, err = s.client.CompleteMultipartUpload(ctx, s.cfg.Bucket, object, upload, parts, minio.PutObjectOptions{})
	return err
}
