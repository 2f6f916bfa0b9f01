package result

import (
	"cmp"
	"slices"
)

// imageHistory tracks the changes of the images between a run's records.
type imageHistory struct {
	newest    map[string]ImagesUsed // by Selection
	labels    map[string]string     // the newest, by Split
	isSuspect map[string]bool       // by Selection: an edit of its split's pixels was found after its newest record
}

// followMoves gives the records of a dataset that was moved or copied with the run the Selection and Split of its
// newest location.
func (s *Store) followMoves() {
	newest := map[string]string{} // by relative selection
	moved := map[string]string{}  // by earlier selection
	follow := func(selection, relative string) string {
		if current, isKnown := newest[relative]; isKnown {
			moved[selection] = current
		}
		selection = cmp.Or(moved[selection], selection)
		if relative != "" {
			newest[relative] = selection
		}
		return selection
	}

	for i := range slices.Backward(s.Records) {
		used := &s.Records[i].Images
		used.Selection = follow(used.Selection, used.RelativeSelection)
		used.Split = follow(used.Split, used.RelativeSplit)
	}
}

// traceImages also uses withdrawn and outdated records, because neither state undoes an edit of the images.
func (s Store) traceImages() imageHistory {
	isPlanned := map[string]bool{} // by split
	for _, r := range s.Records {
		if s.isPlanned(r) {
			isPlanned[r.Images.identifySplit()] = true
		}
	}

	h := newImageHistory()
	for _, r := range s.Records {
		// After a reverted edit, a grid returns to an older record without writing a new one.
		isOverruled := s.IsOfGrid(r) && !s.isPlanned(r) && isPlanned[r.Images.identifySplit()]
		if r.Images.SHA256 != "" && !isOverruled {
			h.add(r.Images)
		}
	}
	return h
}

// isContradicted reports whether a command outside the grid has found that the images of a grid's record have changed.
// The grid's other records are no evidence, because it compares their images itself.
func (s Store) isContradicted(record Record) bool {
	h := newImageHistory()
	for _, r := range s.Records {
		if r.Images.SHA256 != "" && (!s.IsOfGrid(r) || r.Request == record.Request) {
			h.add(r.Images)
		}
	}
	return h.hasChanged(record.Images)
}

func newImageHistory() imageHistory {
	return imageHistory{newest: map[string]ImagesUsed{}, labels: map[string]string{}, isSuspect: map[string]bool{}}
}

func (u ImagesUsed) identifySplit() string { return cmp.Or(u.Split, u.Selection) }

func (h imageHistory) add(used ImagesUsed) {
	previous, isKnown := h.newest[used.Selection]
	hasChanged := isKnown && previous.SHA256 != used.SHA256
	isExplainedByLabels := previous.Labels != "" && previous.Labels != used.Labels
	if hasChanged && !isExplainedByLabels {
		for selection, other := range h.newest {
			if other.Split == used.Selection {
				h.isSuspect[selection] = true
			}
		}
	}

	h.newest[used.Selection] = used
	delete(h.isSuspect, used.Selection)
	if used.Labels != "" {
		h.labels[used.Split] = used.Labels
	}
}

// hasChanged reports whether the images or their split were found to have changed since they were last measured.
func (h imageHistory) hasChanged(used ImagesUsed) bool {
	newest, isKnown := h.newest[used.Selection]
	if !isKnown {
		return false
	}
	hasOtherLabels := newest.Labels != "" && newest.Labels != h.labels[newest.Split]
	return newest.SHA256 != used.SHA256 || hasOtherLabels || h.isSuspect[used.Selection]
}
