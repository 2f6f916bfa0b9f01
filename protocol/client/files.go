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
	"mp/internal/transfer"
	"mp/protocol/mppb"
)

// errDamaged is in the chain of what reading a file returns whose bytes do not have the announced checksum.
var errDamaged = errors.New("data corrupted in transit")

// Checksum is the crc32c of a part's data.
func Checksum(data []byte) uint32 { return crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)) }

// Upload brings a file of this machine to the coordinators and returns when it is whole there: recorded, and on the disks of
// as many of them as it takes not to lose it with one. What has arrived before a break is not sent again. From is read from
// its beginning and must not change meanwhile. Like Do it goes on until ctx ends, or the leader says that it never can be.
func (c *Client) Upload(ctx context.Context, name *mppb.FileName, from *os.File) (*mppb.FileState, error) {
	size, sum, err := transfer.Sum(ctx, io.NewSectionReader(from, 0, 1<<62))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", from.Name(), err)
	}
	return c.UploadKnown(ctx, &mppb.FileState{Job: name.Job, Path: name.Path, Size: uint64(size), Sha256: sum}, from)
}

// UploadKnown is Upload for a file whose size and SHA-256 the caller knows already. Where they are not those of from's bytes the
// coordinator refuses it.
func (c *Client) UploadKnown(ctx context.Context, want *mppb.FileState, from io.ReaderAt) (*mppb.FileState, error) {
	var got *mppb.FileState
	err := c.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
		got, err = upload(ctx, mppb.NewControlClient(conn), want, from)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("upload %s of %s: %w", want.Path, want.Job, err)
	}
	return got, nil
}

func upload(ctx context.Context, control mppb.ControlClient, want *mppb.FileState, from io.ReaderAt) (*mppb.FileState, error) {
	has, err := control.HasFile(ctx, &mppb.FileName{Job: want.Job, Path: want.Path})
	if err != nil {
		return nil, err
	}
	offset := uint64(0)
	if has.Sha256 == want.Sha256 && has.Size == want.Size {
		if has.Whole {
			return has, nil
		}
		offset = has.Have
	}
	stream, err := control.PutFile(ctx)
	if err != nil {
		return nil, err
	}
	buffer := make([]byte, mppb.FileChunkBytes)
	for first := true; first || offset < want.Size; first = false {
		part := &mppb.FilePart{Offset: offset}
		if first {
			part.File = want
		}
		n, err := from.ReadAt(buffer[:min(uint64(len(buffer)), want.Size-offset)], int64(offset))
		if err != nil && (err != io.EOF || uint64(n) < min(uint64(len(buffer)), want.Size-offset)) {
			return nil, fmt.Errorf("read at %d: %w", offset, err)
		}
		part.Data = buffer[:n]
		part.Crc32C = Checksum(part.Data)
		if err := stream.Send(part); err == io.EOF {
			break // the coordinator has said why; CloseAndRecv tells
		} else if err != nil {
			return nil, err
		}
		offset += uint64(n)
		transfer.Progressed(ctx)
	}
	// The leader now copies the file to the others. It reports a stall, and watchStream notices if it is gone.
	stop := transfer.Busy(ctx)
	defer stop()
	return stream.CloseAndRecv()
}

// Download brings a file of a run to this machine, whole and durable under the path to, or leaves nothing there. What
// arrived before a break within one call is not sent again.
func (c *Client) Download(ctx context.Context, name *mppb.FileName, to string) (*mppb.FileState, error) {
	f, err := atomicfile.New(to, 0o644)
	if err != nil {
		return nil, err
	}
	defer f.Cleanup()
	part, err := transfer.Resume(f.File)
	if err != nil {
		return nil, err
	}
	state, err := c.Receive(ctx, &mppb.FileState{Job: name.Job, Path: name.Path}, part, func(int) {})
	if err == nil {
		err = f.Commit()
	}
	if err != nil {
		return nil, fmt.Errorf("download %s of %s: %w", name.Path, name.Job, err)
	}
	return state, nil
}

// Receive appends the rest of a run's file to part, resuming across leader changes, and verifies it. If want has no SHA-256, the
// version that the first response announces is expected. progress is called with the size of every chunk.
func (c *Client) Receive(ctx context.Context, want *mppb.FileState, part *transfer.Partial, progress func(bytes int)) (*mppb.FileState, error) {
	job, path := want.Job, want.Path
	err := c.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		return Fetch(ctx, mppb.NewClusterClient(conn), &mppb.FileName{Job: job, Path: path, Offset: uint64(part.Offset())}, Receiver{
			Begin: func(s *mppb.FileState) error {
				if want.Sha256 == "" {
					want = s
				}
				if want.Sha256 != s.Sha256 {
					return errors.New("the file changed during the download: run the command again")
				}
				return nil
			},
			Write: func(data []byte) error {
				n, err := part.Write(data)
				progress(n)
				return err
			},
		})
	})
	if err != nil {
		return nil, err
	}
	return want, part.Verify(ctx, int64(want.Size), want.Sha256)
}

// Receiver takes a file in. Its functions are called from one goroutine: Begin once, then Write for every part in order.
// Write must not keep data. An error of theirs ends the transfer and is returned.
type Receiver struct {
	Begin func(*mppb.FileState) error
	Write func(data []byte) error
}

// Fetch reads one file from one coordinator, from name.Offset to its end. The parts' checksums are compared; the whole
// file's is the receiver's to compare.
func Fetch(ctx context.Context, cluster mppb.ClusterClient, name *mppb.FileName, to Receiver) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := cluster.GetFile(ctx, name)
	if err != nil {
		return err
	}
	var file *mppb.FileState
	at := name.Offset
	for {
		part, err := stream.Recv()
		if err == io.EOF {
			if file == nil || at != file.Size {
				return status.Errorf(codes.Unavailable, "%s is truncated after %d bytes", name.Path, at)
			}
			return nil
		}
		if err != nil {
			return err
		}
		if file == nil {
			if file = part.File; file == nil {
				return fmt.Errorf("the first chunk of %s has no file metadata: %w", name.Path, errDamaged)
			}
			if err := to.Begin(file); err != nil {
				return err
			}
		}
		if part.Offset != at || at+uint64(len(part.Data)) > file.Size || Checksum(part.Data) != part.Crc32C {
			return fmt.Errorf("chunk of %s at offset %d: %w", name.Path, part.Offset, errDamaged)
		}
		if err := to.Write(part.Data); err != nil {
			return err
		}
		at += uint64(len(part.Data))
		transfer.Progressed(ctx)
	}
}
