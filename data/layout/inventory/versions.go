package inventory

import (
	"cmp"
	"maps"
	"slices"

	"mp/data/layout/dataset"
	"mp/data/layout/naming"
)

// FindVersions returns, by image name, a hash of the photo of which the image is one of several
// versions. Different photos that had the same name have the same hash.
func (m *Labeler) FindVersions() (map[string]uint64, error) {
	files, err := m.readOriginalNames()
	if err != nil {
		return nil, err
	}

	fileOf := func(i int) string { return cmp.Or(files[i], m.Finder.Images[i].Name) }
	isUsed := func(i int) bool { return m.Assignments[i].Split != "" && m.Assignments[i].Label >= 0 }

	counts := map[uint64]int{}
	for i := range m.Assignments {
		if photo := naming.FindSourcePhoto(fileOf(i)); photo != "" && isUsed(i) {
			counts[naming.NameHash(photo)] = 0
		}
	}

	if len(counts) == 0 {
		return nil, nil
	}

	versions := map[string]uint64{}
	for i := range m.Assignments {
		if !isUsed(i) {
			continue
		}
		photo := naming.NameHash(cmp.Or(naming.FindSourcePhoto(fileOf(i)), naming.Stem(fileOf(i)))) // the photo itself may be there too
		if _, isExported := counts[photo]; isExported {
			counts[photo]++
			versions[m.Finder.Images[i].Name] = photo
		}
	}

	maps.DeleteFunc(versions, func(_ string, photo uint64) bool { return counts[photo] < 2 })
	return versions, nil
}

// readOriginalNames returns the file names that a container records, by image, if a sample has an exporter's mark.
func (m *Labeler) readOriginalNames() (map[int]string, error) {
	names := map[int]string{}
	for _, f := range m.Fields {
		if m.Containers == nil || f.Kind != ColumnKind || f.IsJoined {
			continue
		}
		sample, _ := f.Sample() // the check has reported errors
		if !slices.ContainsFunc(sample, func(s dataset.Span) bool { return naming.FindSourcePhoto(s.Value) != "" }) {
			continue
		}

		err := f.ForEach(func(image int, name string) error {
			names[image] = name
			return nil
		})
		return names, err
	}
	return nil, nil
}
