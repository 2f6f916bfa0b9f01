package cli

import (
	"fmt"
	"github.com/spf13/pflag"

	"mp/internal/plain"
)

// MinuteLayout formats the times in lists of jobs, runs and datasets.
const MinuteLayout = "2006-01-02 15:04"

// AddYesFlag adds --yes to a command that deletes files.
func AddYesFlag(f *pflag.FlagSet, yes *bool) {
	f.BoolVar(yes, "yes", false, "delete without a dry run; otherwise only list what would be removed")
}

// RemovalNote marks a row that was deleted or, without --yes, would be.
func RemovalNote(deleted bool) string {
	if deleted {
		return "removed"
	}
	return "would be removed: add --yes"
}

// InUseNote marks a row that cannot be deleted now.
func InUseNote(inUse bool) string {
	if inUse {
		return "in use"
	}
	return ""
}

// ReportUserFiles lists the files that stay in a run that is removed, if there are any. It ignores --quiet.
func (e *Env) ReportUserFiles(run string, files []string) {
	if len(files) > 0 {
		fmt.Fprintln(e.Stderr, plain.Escape(fmt.Sprintf("keeping your files in %s: %s", run, plain.JoinTruncated(files, 20))))
	}
}
