package pack

import (
	"fmt"
	"strings"

	"mp/data"
	"mp/data/layout"
	"mp/internal/plain"
	"mp/internal/share"
)

// ParseSkipBad reads how many images may be left out: a number, or a share such as 0.1%. The error is ErrData.
func ParseSkipBad(text string) (share.Allowance, error) {
	a, err := share.ParseAllowance(text)
	if err != nil {
		return a, data.Errorf("%w", err)
	}
	return a, nil
}

// Skipped is an image that was left out of a pack.
type Skipped struct {
	Name  string // as the data set names it
	Label int32
	Why   string // what is wrong with its file
	file  packedFile
}

// Skipped are the images of the data set that the pack was made without, since their files could not be used, in the order of the
// list. It is not known of a pack that was copied without its .made.
func (p *Pack) Skipped() []Skipped { return p.made.skipped }

// tooMany is the error for more bad files than may be left out.
func (b *badFiles) tooMany(root *layout.Root, split data.Split, total int) error {
	const advice = "replace these files, delete their lines from the list, or skip them with --skip-bad %d"
	return b.err(fmt.Sprintf("pack %s images of %s", split, root.Dir()), fmt.Sprintf(advice, b.count), total)
}

// tooManyBad is the same of a pack that was made when more might be left out.
func tooManyBad(root *layout.Root, split data.Split, skipped []Skipped, total int) error {
	var bad badFiles
	for i, s := range skipped {
		bad.add(i, fmt.Errorf("%s", s.Why))
	}
	return bad.tooMany(root, split, total)
}

// describeSkipped names the images that were left out, the first of many.
func describeSkipped(split data.Split, skipped []Skipped, total int) string {
	var s strings.Builder
	fmt.Fprintf(&s, "Skipped %d of %d %s images whose files cannot be used:", len(skipped), total, split)
	for _, left := range skipped[:min(len(skipped), maxListed)] {
		s.WriteString("\n  " + plain.Escape(left.Why))
	}
	if more := len(skipped) - maxListed; more > 0 {
		fmt.Fprintf(&s, "\n  and %d more", more)
	}
	return s.String()
}
