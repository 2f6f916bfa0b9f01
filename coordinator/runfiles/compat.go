package runfiles

import "mp/coordinator/membership"

// isLegacyUpload reports whether an upload may come from workers of a version without credentials, which
// save their job before an upgrade removes them.
func (svc *Service) isLegacyUpload(s *membership.State, j *membership.Job, credential string) bool {
	return credential == "" && j.Version != svc.cfg.Version && s.HasLegacyWorkers(j)
}
