package grid

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"slices"
	"strings"

	"mp/app/eval/adversarial"
	"mp/internal/transfer"
	"mp/run/job"
	"mp/run/result"
)

// hashAsB4f0a12 returns the request under which that release recorded the attack: a hash of its flags and of the files
// that they name.
func (a attack) hashAsB4f0a12(ctx context.Context) (string, error) {
	h := sha256.New()
	for _, name := range a.listIdentifyingFlags() {
		fmt.Fprintf(h, "%q=%q\n", name, a.flags[name])
		for word := range strings.SplitSeq(a.flags[name], ",") {
			path := findNamedFile(word)
			if path == "" || isOutputFlag(name) {
				continue
			}
			_, sum, err := transfer.SumFile(ctx, path)
			if err != nil {
				return "", err
			}
			fmt.Fprintln(h, sum)
		}
	}
	return fmt.Sprintf("%.8x", h.Sum(nil)), nil
}

// findNamedFile returns the file in a value of the form [ATTACK+]FILE[:FUNCTION], or "" if there is none.
func findNamedFile(value string) string {
	whole, _ := job.MethodOptions{TrainingMethod: value}.MethodFile()
	_, afterAttack, _ := strings.Cut(whole, "+")
	for _, path := range []string{whole, afterAttack} {
		// A file that happens to be called pgd or 100 is not meant.
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && strings.ContainsAny(path, "./") {
			return path
		}
	}
	return ""
}

// hasRecordOfB4f0a12 reports whether that release has recorded the attack on the same inputs.
func (a attack) hasRecordOfB4f0a12(results result.Store, inputs adversarial.Inputs) bool {
	hasOtherInputs := func(r result.Record) bool { return r.Request == a.releasedID && !inputs.MatchesRows(r) }
	return results.HasRequest(a.releasedID) && !slices.ContainsFunc(results.Records, hasOtherInputs)
}
