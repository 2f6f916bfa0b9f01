package runfiles

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/internal/rundir"
)

// authorizeUpload checks that the caller may upload a file. Any caller may upload a job's inputs
// (the files declared at submission), because only the declared content is accepted. All other
// files, except results, must come from the job's workers.
func (svc *Service) authorizeUpload(ctx context.Context, job string, m files.Descriptor) error {
	if rundir.KindOf(m.Path).IsResult() {
		return svc.authorizeResult(ctx, job, m)
	}
	credential := rpc.CredentialFromContext(ctx)
	var denied error
	svc.node.ReadState(func(s *membership.State) {
		j := s.Job(job)
		if j == nil {
			denied = status.Errorf(codes.NotFound, "unknown job %q", job)
			return
		}
		for _, f := range j.Inputs {
			switch {
			case f.Path != m.Path:
				continue
			case f.SHA256 != m.SHA256 || int64(f.Size) != m.Size:
				denied = status.Errorf(codes.PermissionDenied, "%s was submitted with a different %s; submit a new job", job, m.Path)
			case j.State.Ended():
				denied = status.Errorf(codes.FailedPrecondition, "%s is %s and no longer needs %s", job, j.State, m.Path)
			}
			return
		}
		switch worker, valid := rpc.VerifyCredential(s.CredentialKey, credential); {
		case !valid:
			denied = status.Errorf(codes.PermissionDenied,
				"%s accepts %s only from its workers, and the caller has no valid worker credential", job, m.Path)
		case worker != rpc.CoordinatorWorkerID && !s.CanUpload(j, worker):
			denied = status.Errorf(codes.PermissionDenied,
				"%s accepts %s only from its workers, and worker %d has not worked on it since its latest checkpoint", job, m.Path, worker)
		}
	})
	return denied
}
