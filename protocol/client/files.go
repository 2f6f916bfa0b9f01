package client

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/internal/atomicfile"
	"mp/internal/perm"
	"mp/internal/transfer"
	"mp/protocol/mppb"
)

// errCorrupted is wrapped by errors for chunks that fail validation.
var errCorrupted = errors.New("data corrupted in transit")

// IsLost reports whether a download failed because the cluster has no intact copy of the file.
func IsLost(err error) bool { return status.Code(err) == codes.DataLoss }

// Checksum returns the CRC-32C of a chunk.
func Checksum(data []byte) uint32 { return crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)) }

// Upload sends a local file to the coordinators. It returns once the file is listed in the
// cluster's state and replicated to enough of them to survive the loss of one. An interrupted
// transfer resumes where it stopped. The file is read from offset 0 and must not change during the
// call. Like Do, Upload retries until ctx is done or the leader returns a permanent error.
func (c *Client) Upload(ctx context.Context, name *mppb.FileName, src *os.File) (*mppb.FileState, error) {
	size, sum, err := transfer.Sum(ctx, io.NewSectionReader(src, 0, 1<<62))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", src.Name(), err)
	}
	return c.UploadWithChecksum(ctx, &mppb.FileState{Job: name.Job, Path: name.Path, Size: uint64(size), Sha256: sum}, src)
}

// UploadWithChecksum is like Upload for a file whose size and SHA-256 are already known. The coordinator
// rejects the file if they do not match.
func (c *Client) UploadWithChecksum(ctx context.Context, want *mppb.FileState, src io.ReaderAt) (*mppb.FileState, error) {
	var got *mppb.FileState
	err := c.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
		got, err = UploadOnce(ctx, mppb.NewControlClient(conn), want, src)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("upload %s of %s: %w", want.Path, want.Job, err)
	}
	return got, nil
}

// UploadOnce makes one attempt to send the bytes that the coordinator does not have yet.
func UploadOnce(ctx context.Context, control mppb.ControlClient, want *mppb.FileState, src io.ReaderAt) (*mppb.FileState, error) {
	stored, err := control.HasFile(ctx, &mppb.FileName{Job: want.Job, Path: want.Path})
	if err != nil {
		return nil, err
	}
	offset := uint64(0)
	if stored.Sha256 == want.Sha256 && stored.Size == want.Size {
		if stored.Whole {
			return stored, nil
		}
		offset = stored.Have
	}
	stream, err := control.PutFile(ctx)
	if err != nil {
		return nil, err
	}
	buffer := make([]byte, mppb.FileChunkBytes)
	for first := true; first || offset < want.Size; first = false {
		chunk := &mppb.FilePart{Offset: offset}
		if first {
			chunk.File = want
		}
		size := min(uint64(len(buffer)), want.Size-offset)
		n, err := src.ReadAt(buffer[:size], int64(offset))
		if err != nil && (err != io.EOF || uint64(n) < size) {
			return nil, fmt.Errorf("read at %d: %w", offset, err)
		}
		chunk.Data = buffer[:n]
		chunk.Crc32C = Checksum(chunk.Data)
		if err := stream.Send(chunk); err == io.EOF {
			break // the coordinator closed the stream; CloseAndRecv returns its status
		} else if err != nil {
			return nil, err
		}
		offset += uint64(n)
		transfer.ReportProgress(ctx)
	}
	// The leader now replicates the file and reports a stall itself. streamInterceptor detects a
	// dead leader.
	stop := transfer.KeepAlive(ctx)
	defer stop()
	return stream.CloseAndRecv()
}

// Download writes a file of a run to dst, atomically and durably. Retries within the call resume
// where the transfer stopped.
func (c *Client) Download(ctx context.Context, name *mppb.FileName, dst string) (*mppb.FileState, error) {
	f, err := atomicfile.New(dst, perm.File)
	if err != nil {
		return nil, err
	}
	defer f.Cleanup()
	partial, err := transfer.Resume(f.File)
	if err != nil {
		return nil, err
	}
	state, err := c.Receive(ctx, &mppb.FileState{Job: name.Job, Path: name.Path}, partial, func(int) {})
	if err == nil {
		err = f.Commit()
	}
	if err != nil {
		return nil, fmt.Errorf("download %s of %s: %w", name.Path, name.Job, err)
	}
	return state, nil
}

// Receive appends the rest of a run's file to partial, resuming across leader changes, and verifies
// it. If want has no SHA-256, the version that the first response announces is expected. progress
// is called with the size of every chunk.
func (c *Client) Receive(ctx context.Context, want *mppb.FileState, partial *transfer.Partial, progress func(bytes int)) (*mppb.FileState, error) {
	for attempt := 1; ; attempt++ {
		got, err := c.receiveOnce(ctx, want, partial, progress)
		if !errors.Is(err, transfer.ErrChecksum) || attempt == maxDownloads {
			return got, err
		}
		if err := partial.Reset(); err != nil {
			return nil, err
		}
		progress = func(int) {} // these bytes were counted
	}
}

// maxDownloads limits the downloads of a file with a wrong checksum. A coordinator notices damage when it sends
// a file from the start, which a resumed download does not, and repairs it for the next one.
const maxDownloads = 3

func (c *Client) receiveOnce(ctx context.Context, want *mppb.FileState, partial *transfer.Partial, progress func(bytes int)) (*mppb.FileState, error) {
	job, path := want.Job, want.Path
	err := c.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		name := &mppb.FileName{Job: job, Path: path, Offset: uint64(partial.Offset())}
		return Fetch(ctx, mppb.NewClusterClient(conn), name, Receiver{
			Start: func(s *mppb.FileState) error {
				if want.Sha256 == "" {
					want = s
				}
				if want.Sha256 != s.Sha256 {
					return errors.New("the file changed during the download: run the command again")
				}
				return nil
			},
			Write: func(data []byte) error {
				n, err := partial.Write(data)
				progress(n)
				return err
			},
		})
	})
	if err != nil {
		return nil, err
	}
	return want, partial.Verify(ctx, int64(want.Size), want.Sha256)
}

// Receiver holds the callbacks of Fetch. They run on one goroutine: Start once with the file's
// metadata, then Write for each chunk in order. Write must not retain data. An error from either
// aborts the transfer and is returned.
type Receiver struct {
	Start func(*mppb.FileState) error
	Write func(data []byte) error
}

// Fetch streams a file from one coordinator, starting at name.Offset. It verifies the checksum of
// each chunk. The receiver must verify the checksum of the complete file.
func Fetch(ctx context.Context, cluster mppb.ClusterClient, name *mppb.FileName, dst Receiver) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := cluster.GetFile(ctx, name)
	if err != nil {
		return err
	}
	var file *mppb.FileState
	offset := name.Offset
	for {
		chunk, err := stream.Recv()
		if err == io.EOF {
			if file == nil || offset != file.Size {
				return status.Errorf(codes.Unavailable, "%s is truncated after %d bytes", name.Path, offset)
			}
			return nil
		}
		if err != nil {
			return err
		}
		if file == nil {
			if file = chunk.File; file == nil {
				return fmt.Errorf("the first chunk of %s has no file metadata: %w", name.Path, errCorrupted)
			}
			if err := dst.Start(file); err != nil {
				return err
			}
		}
		if chunk.Offset != offset || offset+uint64(len(chunk.Data)) > file.Size || Checksum(chunk.Data) != chunk.Crc32C {
			return fmt.Errorf("chunk of %s at offset %d: %w", name.Path, chunk.Offset, errCorrupted)
		}
		if err := dst.Write(chunk.Data); err != nil {
			return err
		}
		offset += uint64(len(chunk.Data))
		transfer.ReportProgress(ctx)
	}
}
