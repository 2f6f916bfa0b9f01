package eval

import (
	"cmp"
	"slices"

	"mp/data/imagenet"
	"mp/data/input"
)

// findOrientation returns the orientation that the options or the network's file specify, or "".
func (n Network) findOrientation() string {
	if _, hasJob := n.Job(); hasJob { // as in the run's validation
		return n.Transform.Input.EffectiveOrientation()
	}
	return n.Transform.Input.Orientation
}

// completeOrientations sets each network's orientation once the images are listed. Unless the options or the
// network specify one, ImageNet is read as in published results.
func (s *Session) completeOrientations(o Options) {
	if len(s.Images) == 0 {
		return
	}
	p := s.Images[0].pack
	usual := input.Exif
	if s.HasImageNet() {
		usual = input.Stored
	} else if p != nil {
		usual = p.Conversion().EffectiveOrientation()
	}

	for i, n := range s.Networks {
		orientation := cmp.Or(n.findOrientation(), usual)
		if p != nil && !p.HasOriginalFiles() && o.Orientation == "" { // checkConversions rejects a conflicting option
			packed := p.Conversion().EffectiveOrientation()
			if packed != orientation {
				s.warn("%s was packed with --orientation %s, which replaces %s: use the image files, or pack them again",
					p.Path(), packed, orientation)
			}
			orientation = packed
		}

		// An implicit exif stays empty, because it is part of the identity of recorded results.
		if in := &s.Networks[i].Transform.Input; orientation != in.EffectiveOrientation() {
			in.Orientation = orientation
		}
	}
}

// HasImageNet reports whether the images are ImageNet's, judging by their classes or else by their names.
func (s *Session) HasImageNet() bool {
	classes := s.dataset.classes
	if s.dataset.root != nil {
		classes = s.dataset.root.Classes()
	}
	hasOtherName := func(m Image) bool {
		return !slices.ContainsFunc([]string{m.Name, m.Path, m.OriginalName()}, imagenet.IsImagePath)
	}
	return imagenet.AreClasses(classes) || !slices.ContainsFunc(s.Images, hasOtherName)
}
