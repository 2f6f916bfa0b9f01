package runfiles

import (
	"errors"
	"fmt"
	"io/fs"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/internal/diskfull"
	"mp/internal/transfer"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
)

// FileError maps an error of the file store to a gRPC status.
func (svc *Service) FileError(p string, err error) error {
	if err == nil {
		return nil
	}
	var code codes.Code
	text := err.Error()
	switch {
	case errors.Is(err, files.ErrBadName):
		code = codes.InvalidArgument
	case errors.Is(err, checkpoint.ErrOtherRun), errors.Is(err, checkpoint.ErrRunVersion):
		code = codes.FailedPrecondition
	case errors.Is(err, files.ErrCheckpointExists):
		code = codes.AlreadyExists
	case errors.Is(err, files.ErrOffset):
		code = codes.OutOfRange
	case errors.Is(err, transfer.ErrChecksum):
		code = codes.DataLoss
	case errors.Is(err, files.ErrBusy):
		code = codes.Unavailable // an earlier upload has not noticed its disconnection yet; retry
	case errors.Is(err, fs.ErrNotExist):
		code = codes.NotFound
		text = "no such file"
	case diskfull.Is(err):
		code = codes.ResourceExhausted
		text = fmt.Sprintf("%s; free up space in %s there", files.ErrorText(err), svc.cfg.RunsDir)
		if _, attack := mppb.ParseAttackFile(p); !attack {
			text += "; training continues and will upload its next checkpoint"
		}
	default:
		code = codes.Internal
	}
	failure := status.Errorf(code, "%s on coordinator %s: %s", p, svc.cfg.ID, text)
	if code == codes.ResourceExhausted || code == codes.Internal {
		return diskFailure{failure}
	}
	return failure
}

// diskFailure marks a gRPC status error that this node's disk caused.
type diskFailure struct{ error }

// IsDiskFailure reports whether this node's disk caused an error of the Service, so that another node may succeed.
func IsDiskFailure(err error) bool { return errors.As(err, new(diskFailure)) }

func (e diskFailure) GRPCStatus() *status.Status { return status.Convert(e.error) }
