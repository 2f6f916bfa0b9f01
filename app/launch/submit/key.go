package submit

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"mp/app/launch"
	"mp/coordinator/files"
	"mp/coordinator/server"
	"mp/internal/graphtext"
	"mp/internal/rundir"
	"mp/internal/shell"
	"mp/protocol/mppb"
	"mp/run/job"
)

// This file decides whether the job that already has a --key (an idempotency key) is the one that is being
// submitted. Equal fingerprints, hashes of a job's options and inputs, settle that except for the scheduling
// options.

// checkSameJob returns an error that lists the differences between a submission and the job that has its key.
func (s *submission) checkSameJob(ctx context.Context, existing *mppb.Job) error {
	info := server.NewJobInfo(existing)
	var differences []string
	if existing.Fingerprint != s.request.Fingerprint {
		differences = s.compareOptions(existing, info.Parsed)
		sameData := s.hasDataset(existing, info.Parsed, s.request.Data)
		if !sameData && len(differences) == 0 {
			sameData = s.matchesRepacked(ctx, existing, info.Parsed)
		}
		if !sameData {
			differences = append(differences, fmt.Sprintf("dataset: %s, now %s",
				describeDataset(info.Parsed, existing.Data), describeDataset(s.spec, s.request.Data)))
		}
		if !slices.Equal(inputHashes(existing.Files), inputHashes(s.request.Files)) {
			differences = append(differences, "the checkpoint of --init, --resume or --teacher has other content")
		}
	}

	differences = append(differences, s.compareScheduling(existing)...)
	if len(differences) == 0 {
		return nil
	}
	return fmt.Errorf("%w: --key %s belongs to %s (%s), which differs from this submission:\n  %s\n"+
		"Nothing was submitted. To start a new job, use another --key; to continue %[3]s with other options, run `%[6]s`, "+
		"then `mp submit --resume DIR` with those options and another --key",
		job.ErrConfig, s.request.Key, info.ID, info.State, strings.Join(differences, "\n  "), shell.Command("mp jobs fetch {} --out DIR", info.ID))
}

// compareOptions describes the options in which the submission differs from an existing job. If the user set the same options, only
// those are compared: the others follow from them, but an upgrade may have changed their defaults.
func (s *submission) compareOptions(existing *mppb.Job, stored job.Spec) (differences []string) {
	hasFingerprint := existing.Fingerprint != ""
	differing := launch.DifferingOptions(stored, s.spec, s.plan.Explicit)

	sameExplicit := slices.Equal(existing.Explicit, s.request.Explicit)
	for _, o := range job.Options() {
		before := o.Value(stored)
		now := o.Value(s.spec)
		wasOpen := slices.Contains(existing.Open, o.Name)
		if wasOpen {
			before = "automatic"
		}

		differs := before != now
		wasExplicit := slices.Contains(existing.Explicit, o.Name)
		switch {
		case o.Has(job.NotInFingerprint), o.Name == "shard-changes" && stored.MayReshard():
			continue
		case o.Name == "store" && before == job.StoreAuto && s.plan.Explicit.Store != job.StoreWhole && now == job.StoreWhole:
			continue // auto meant squares when the job was submitted
		case o.Name == "orientation" && before == "" && !s.plan.Explicit.Conversion().IgnoresExif():
			continue // exif was the default when the job was submitted
		case o.Name == "graph" && graphtext.Equal(before, now):
			continue
		case o.Name == "method-sha256": // follows from a file's content, not from the explicit options
		case slices.Contains(s.open, o.Name):
			now = "automatic"
			differs = wasExplicit && !wasOpen && !slices.Contains(s.request.Explicit, o.Name)
		case !hasFingerprint:
			differs = differs && (wasOpen || slices.Contains(differing, o.Name))
		case sameExplicit:
			differs = differs && wasExplicit
		}

		switch {
		case differs && o.Name == "graph":
			differences = append(differences, "the exported network has other content")
		case differs && o.Name == "method-sha256":
			differences = append(differences, "the training method has other content")
		case differs:
			differences = append(differences, fmt.Sprintf("%s: %.60s, now %.60s", o.Name, cmp.Or(before, "none"), cmp.Or(now, "none")))
		}
	}
	return differences
}

// compareScheduling describes the scheduling options in which the submission differs from an
// existing job.
func (s *submission) compareScheduling(existing *mppb.Job) (differences []string) {
	compare := func(name string, before, now any) {
		if before != now {
			differences = append(differences, fmt.Sprintf("%s: %v, now %v", name, before, now))
		}
	}
	compare("min-workers", existing.MinWorkers, s.request.MinWorkers)
	compare("max-workers", existing.MaxWorkers, s.request.MaxWorkers)
	compare("priority", existing.Priority, s.request.Priority)
	compare("mixed-devices", existing.MixedDevices, s.request.MixedDevices)
	return differences
}

// hasDataset reports whether an existing job trains on the dataset d. A nil d stands for the
// dataset of the job's first worker.
func (s *submission) hasDataset(existing *mppb.Job, stored job.Spec, d *mppb.Dataset) bool {
	wasNamed := stored.Data != launch.WorkersDataset
	switch {
	case d == nil:
		return !wasNamed
	case existing.Data == nil: // it has not started
		return wasNamed && stored.Data == s.spec.Data
	}
	return slices.Equal(launch.DatasetHashes(existing.Data), launch.DatasetHashes(d))
}

// matchesRepacked packs the submitted images again with the existing job's options, whose defaults
// an upgrade may have changed, and reports whether the packs equal that job's.
func (s *submission) matchesRepacked(ctx context.Context, existing *mppb.Job, stored job.Spec) bool {
	host := s.Host
	host.Out = io.Discard
	repacked := s.plan.Repack(ctx, host, stored)
	return repacked != nil && s.hasDataset(existing, stored, repacked)
}

// inputHashes returns the hashes of the files of a job's initial checkpoint.
func inputHashes(inputs []*mppb.FileState) (hashes []string) {
	for _, f := range inputs {
		isRecord := rundir.IsSplitRecord(f.Path) || rundir.IsParentRecord(f.Path)
		if !files.IsDataset(f.Path) && !isCarriedBest(f.Path) && !isRecord {
			hashes = append(hashes, f.Sha256)
		}
	}
	return hashes
}

// describeDataset returns a dataset's path and abbreviated hashes, for a message. d may be nil.
func describeDataset(s job.Spec, d *mppb.Dataset) string {
	if d == nil {
		return s.Data
	}
	text := fmt.Sprintf("%s (SHA-256 %.8s for training, %.8s for validation", s.Data, d.TrainSha256, d.ValSha256)
	if d.ExtraSha256 != "" {
		text += fmt.Sprintf(", %.8s for extra data", d.ExtraSha256)
	}
	return text + ")"
}
