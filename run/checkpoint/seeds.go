package checkpoint

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"mp/internal/plain"
)

// seedsKey is the metadata key that lists the seeds for which an exported network has initial weights. The file's
// weights are those of the first. A tensor that differs for another seed is stored as seedsKey/SEED/NAME.
const seedsKey = "mp.seeds"

// separateSeeds moves the tensors of further seeds out of s.Model. list is the value of seedsKey.
func (s *State) separateSeeds(list string) error {
	var seeds []uint64
	if err := json.Unmarshal([]byte(list), &seeds); err != nil {
		return malformed("%s in the file's metadata is corrupt: %w", seedsKey, err)
	}
	s.bySeed = map[uint64][]Tensor{}
	for _, seed := range seeds {
		s.bySeed[seed] = nil
	}

	var weights []Tensor
	for _, t := range s.Model {
		rest, hasSeed := strings.CutPrefix(t.Name, seedsKey+"/")
		if !hasSeed {
			weights = append(weights, t)
			continue
		}

		number, name, _ := strings.Cut(rest, "/")
		seed, err := strconv.ParseUint(number, 10, 64)
		if _, isListed := s.bySeed[seed]; err != nil || !isListed {
			return malformed("tensor %q belongs to none of the file's seeds", t.Name)
		}
		if first, ok := Find(s.Model, name); !ok || !slices.Equal(first.Shape, t.Shape) {
			return malformed("tensor %q replaces no tensor of its shape", t.Name)
		}
		t.Name = name
		s.bySeed[seed] = append(s.bySeed[seed], t)
	}
	s.Model = weights
	return nil
}

// HasSeeds reports whether s has separate initial weights for each of several seeds.
func (s *State) HasSeeds() bool { return len(s.bySeed) > 0 }

// FormatSeeds lists those seeds for a message.
func (s *State) FormatSeeds() string {
	const maxListed = 20
	var seeds []string
	for _, seed := range slices.Sorted(maps.Keys(s.bySeed)) {
		seeds = append(seeds, strconv.FormatUint(seed, 10))
	}
	return plain.JoinTruncated(seeds, maxListed)
}

// SelectSeed returns the state from which a run with this seed starts. ok is false if s has only other seeds.
func (s *State) SelectSeed(seed uint64) (_ *State, ok bool) {
	replacements, ok := s.bySeed[seed]
	if !ok {
		return s, !s.HasSeeds()
	}

	selected := *s
	selected.Model = slices.Clone(s.Model)
	for i, t := range s.Model {
		if replacement, found := Find(replacements, t.Name); found {
			selected.Model[i] = replacement
		}
	}
	return &selected, true
}
