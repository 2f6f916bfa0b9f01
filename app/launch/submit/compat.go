package submit

import (
	"bytes"
	"fmt"
	"strings"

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

// warnOfIgnoredOptions warns if the cluster that created j may lack options that Spec.ForSubmission does not guard.
func (s *submission) warnOfIgnoredOptions(j *mppb.Job) {
	if j.Uid == "" {
		fmt.Fprintln(s.Host.Out, "warning: this cluster runs an earlier version, which ignores the options that it lacks: "+
			"upgrade it, or submit with its version of mp")
		return
	}
	if flags := s.spec.ListLateUnguardedFlags(); j.CoordinatorLevel == 0 && flags != nil {
		fmt.Fprintf(s.Host.Out, "warning: this cluster runs an earlier version, which may ignore %s: "+
			"check the run's job.yaml, or upgrade the cluster\n", strings.Join(flags, ", "))
	}
}
