package pack

import (
	"fmt"
	"strings"

	"mp/data"
	"mp/data/layout"
	"mp/internal/fraction"
	"mp/internal/plain"
)

// ParseSkipBad parses the limit on skipped images: a count, or a percentage such as 0.1%. Errors
// match ErrData.
func ParseSkipBad(text string) (fraction.Allowance, error) {
	a, err := fraction.ParseAllowance(text)
	if err != nil {
		return a, data.Errorf("%w", err)
	}
	return a, nil
}

// Skipped is an unusable image that was omitted from a pack.
type Skipped struct {
	Name   string // name in the dataset
	Label  int32
	Reason string    // error message for its file
	file   fileStamp // size, modification time and checksum of its file
}

// Skipped returns the unusable images that were omitted from the pack, in list order. It returns
// nil if the pack was copied without its manifest.
func (p *Pack) Skipped() []Skipped { return p.manifest.skipped }

// limitError returns the error for more bad files than --skip-bad allows.
func (b *badFiles) limitError(root *layout.Root, split data.Split, total int) error {
	advice := fmt.Sprintf("replace these files, delete their lines from the list, or skip them with --skip-bad %d", b.count)
	if b.count == total { // a split cannot be skipped entirely
		advice = "replace these files, or delete their lines from the list"
	}
	return b.err(fmt.Sprintf("pack %s images of %s", split, root.Dir()), advice, total)
}

// skipLimitError is like limitError, for an existing pack that was built with a higher limit.
func skipLimitError(root *layout.Root, split data.Split, skipped []Skipped, total int) error {
	var bad badFiles
	for i, s := range skipped {
		bad.add(i, fmt.Errorf("%s", s.Reason))
	}
	return bad.limitError(root, split, total)
}

// describeSkipped returns a message that lists up to maxListed skipped images.
func describeSkipped(split data.Split, skipped []Skipped, total int) string {
	var s strings.Builder
	fmt.Fprintf(&s, "Skipped %d of %d %s images whose files cannot be used:", len(skipped), total, split)
	for _, skip := range skipped[:min(len(skipped), maxListed)] {
		s.WriteString("\n  " + plain.Escape(skip.Reason))
	}
	if more := len(skipped) - maxListed; more > 0 {
		fmt.Fprintf(&s, "\n  and %d more", more)
	}
	return s.String()
}
