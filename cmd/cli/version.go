package cli

import "runtime/debug"

// version is set by the linker, to what python/version.py says (Makefile).
var version = ""

// Version names the code that the program was built from: members of a cluster compare it. What go builds without make has the
// commit as its version, or none.
func Version() string {
	if version != "" {
		return version
	}
	if commit := Commit(); commit != "" {
		return commit
	}
	return "unversioned"
}

// Commit is the commit that the program was built from, "with changes" if there were any; empty outside a checkout.
func Commit() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	revision, changed := "", ""
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			revision = s.Value[:min(12, len(s.Value))]
		case s.Key == "vcs.modified" && s.Value == "true":
			changed = " with changes"
		}
	}
	if revision == "" {
		return ""
	}
	return revision + changed
}
