package imagenet

import (
	_ "embed"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Classes is the number of classes. A class's index is its position among the sorted WordNet IDs,
// which is the order of the outputs of published models.
const Classes = 1000

// The standard evaluation resizes the short side to Resize pixels, and crops Size.
const (
	Size   = 224
	Resize = 256
)

// classList has a line "WORDNET-ID DEVKIT-LABEL NAME" for each index.
//
//go:embed classes.txt
var classList string

type classTable struct {
	ids, names    []string
	byDevkitLabel map[string]string
}

var table = sync.OnceValue(func() classTable {
	t := classTable{byDevkitLabel: map[string]string{}}
	for line := range strings.Lines(classList) {
		fields := strings.SplitN(strings.TrimSpace(line), " ", 3)
		t.ids = append(t.ids, fields[0])
		t.names = append(t.names, fields[2])
		t.byDevkitLabel[fields[1]] = fields[0]
	}
	return t
})

// IDs returns the WordNet IDs by index, such as n01440764.
func IDs() []string { return slices.Clone(table().ids) }

// Names returns the distinct English names by index, such as tench.
func Names() []string { return slices.Clone(table().names) }

// FindDevkitLabel returns the WordNet ID for a label of the development kit, which numbers the
// classes from 1 in an order of its own. It returns "" for an unknown label.
func FindDevkitLabel(label string) string { return table().byDevkitLabel[label] }

var wordNetID = regexp.MustCompile(`^n\d{8}$`)

// IsID reports whether name has the form of a WordNet ID.
func IsID(name string) bool { return wordNetID.MatchString(name) }

// Find returns the index of a WordNet ID or of one of Names, or -1.
func Find(name string) int {
	return max(findID(name), slices.Index(table().names, strings.ReplaceAll(name, "_", " ")))
}

func findID(name string) int {
	if i, found := slices.BinarySearch(table().ids, name); found {
		return i
	}
	return -1
}

// Indices returns the index of each of the classes of a dataset or model, or -1. English names and
// numbers count only in a list of all classes, because someone's "mouse" or "7" need not be
// ImageNet's.
func Indices(classes []string) []int {
	indices := make([]int, len(classes))
	english := isEnglishList(classes)
	numbered := isNumberList(classes)
	for i, name := range classes {
		switch {
		case english:
			indices[i] = i
		case numbered:
			indices[i], _ = strconv.Atoi(name)
		default:
			indices[i] = findID(name)
		}
	}
	return indices
}

// IsStandardList reports whether classes are all of ImageNet's, in the order of their indices.
func IsStandardList(classes []string) bool {
	indices := Indices(classes)
	return len(indices) == Classes && indices[0] == 0 && slices.IsSorted(indices)
}

// isEnglishList reports whether classes are the English names by index, each with or without its
// synonyms. Published lists differ: that of CLIP rewords 296 names, and repeats two.
func isEnglishList(classes []string) bool {
	const maxVariants = Classes / 3
	if len(classes) != Classes {
		return false
	}
	variants := 0
	for i, name := range classes {
		first, _, _ := strings.Cut(strings.ReplaceAll(name, "_", " "), ",")
		own := table().names[i]
		if strings.EqualFold(first, own) {
			continue
		}
		other := Find(first)
		isMisplaced := other >= 0 && !strings.HasPrefix(classes[other], first) && !strings.HasPrefix(own, first+" ")
		variants++
		if isMisplaced || variants > maxVariants {
			return false
		}
	}
	return true
}

// isNumberList reports whether classes, which are distinct, are the indices in any order.
func isNumberList(classes []string) bool {
	return len(classes) == Classes && !slices.ContainsFunc(classes, func(name string) bool {
		i, err := strconv.Atoi(name)
		return err != nil || i < 0 || i >= Classes
	})
}
