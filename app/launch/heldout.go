package launch

import (
	"context"
	"fmt"
	"strings"

	"mp/data"
	"mp/data/layout/reading"
)

// groupHeldOutImages is the stage of Prepare that keeps groups, copies and the versions of a photo together among the
// images of --adv-watch-images, unless a run that is resumed or repeated must keep its held-out images. The job lists them,
// because packs have no groups.
func (b *builder) groupHeldOutImages(context.Context) error {
	s := &b.Spec
	earlier, isRepeated := b.findEarlierJob()
	hadHeldOut := isRepeated && !b.hasOtherDataset && earlier.AdvWatchImages > 0
	if hadHeldOut && earlier.AdvWatchImages == s.AdvWatchImages {
		return nil
	}

	s.HoldOutVersions = true
	s.HeldOutIDs = ""
	if s.AdvWatchImages == 0 || b.Data.Train == nil || s.GroupColumn == reading.None {
		return nil
	}
	groups := b.Data.Train.GroupRelated(b.groups)
	if ids, err := data.HoldOutGroups(b.Data.Train, s.AdvWatchImages, groups); err == nil && len(groups) > 0 { // otherwise it would take a whole class
		s.HeldOutIDs = strings.Trim(fmt.Sprint(ids), "[]")
	}
	return nil
}
