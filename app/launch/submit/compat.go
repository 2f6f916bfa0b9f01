package submit

import (
	"bytes"
	"fmt"

	"mp/protocol/mppb"
	"mp/run/job"
)

var (
	errOldScheduler = fmt.Errorf("%w: this version of the coordinator does not support --max-workers, --priority and --mixed-devices: "+
		"upgrade the coordinators", job.ErrConfig)
	errOldCoordinator = fmt.Errorf("%w: this version of the coordinator does not accept uploads for --init and --resume: "+
		"upgrade the coordinators, or submit with their version of mp", job.ErrConfig)
)

// checkAccepted returns an error if the coordinator dropped a part of the request. A job that may
// have existed before is left to checkSameJob, because it must not be cancelled.
func (s *submission) checkAccepted(j *mppb.Job) error {
	r := s.request
	mayBeNew := j.Uid == "" && j.Started == 0 && bytes.Equal(j.Spec, r.Spec) // only old coordinators report no UID
	if s.Key != "" && !mayBeNew {
		return nil
	}
	if len(j.Files) < len(s.checkpoint) {
		return errOldCoordinator
	}
	sameScheduling := j.MaxWorkers == r.MaxWorkers && j.Priority == r.Priority && j.MixedDevices == r.MixedDevices
	if s.Key == "" && !sameScheduling {
		return errOldScheduler
	}
	return nil
}
