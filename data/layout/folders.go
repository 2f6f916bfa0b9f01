package layout

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"mp/data"
	"mp/internal/textfile"
)

var (
	wordPattern  = regexp.MustCompile(`\pL+`)
	innerCapital = regexp.MustCompile(`(\p{Ll})(\p{Lu})`)
	// structuralName matches the names of folders that organise a dataset and are unlikely to be
	// classes.
	structuralName = regexp.MustCompile(`(?i)^(images|imgs|jpegimages|annotations?|unlabell?ed|(.*[_ -])?(part|shard|batch|fold|chunk|split|images)[_ -]?\d+)$`)
	listMarker     = regexp.MustCompile(`^[a-zA-Z][.)] `)
	// serialMarker matches the text that distinguishes numbered folders, as in day1, site_b or
	// 2024-05.
	serialMarker = regexp.MustCompile(`\d+|(^|[_ -])\pL$`)
)

// splitWords splits a name at punctuation, digits and inner capitals, and returns the words in lower case.
func splitWords(name string) []string {
	return wordPattern.FindAllString(textfile.Fold(innerCapital.ReplaceAllString(name, "$1 $2")), -1)
}

func hasWord(name string, some ...string) bool {
	return slices.ContainsFunc(splitWords(name), func(w string) bool { return slices.Contains(some, w) })
}

// splitFromName returns the split in a name such as seg_train or test1, and the name's other
// distinctive words. It returns "" if the name contains no split or several.
func splitFromName(name string) (split data.Split, rest string) {
	for _, w := range splitWords(name) {
		s, _ := data.ParseSplit(w)
		switch {
		case s != "" && split != "" && s != split:
			return "", ""
		case s != "":
			split = s
		case !slices.Contains([]string{"set", "data", "dataset", "image", "images", "img", "imgs", "dir", "folder", "files", "split"}, w):
			rest += w
		}
	}
	return split, rest
}

// splitOfPath returns the split of the innermost folder in a path that is named like a split.
func splitOfPath(name string) data.Split {
	for _, folder := range slices.Backward(strings.Split(path.Dir(name), "/")) {
		if split, _ := data.ParseSplit(folder); split != "" {
			return split
		}
	}
	return ""
}

// findSplitFolders returns the folders in p that are named like splits, and the other ones. A name
// with a distinctive word counts only if the training folder has the same word, so that cars_train
// and cars_test are splits, but bullet_train and test_tube are not. Two folders with usual names
// for the same split are an error.
func (r *datasetReader) findSplitFolders(p treeNode) (splitDirs map[data.Split]treeNode, others []treeNode, err error) {
	splitDirs = map[data.Split]treeNode{}
	others = p.imageFolders()
	prefix := ""
	// Each tier is a looser rule for the splits that are still missing. common: a usual split name.
	// plain: a split name with only generic words. train: a training folder with a distinctive
	// word. prefixed: a folder with the same word as that training folder. lettered: a plain name after a
	// list marker, as in "a. Training Set".
	for _, tier := range []string{"common", "plain", "train", "prefixed", "lettered"} {
		found := map[data.Split][]treeNode{}
		for _, f := range others {
			split, rest := splitFromName(f.displayName())
			_, common := data.ParseSplit(f.displayName())
			matches := map[string]bool{
				"common":   common,
				"plain":    rest == "",
				"train":    split == data.Train && len(others) <= 4,
				"prefixed": rest == prefix,
				"lettered": tier == "lettered" && split != "" && len(rest) == 1 && listMarker.MatchString(f.name) && r.appliesRevisedRule(),
			}
			if split != "" && splitDirs[split].folder == nil && matches[tier] {
				found[split] = append(found[split], f)
			}
		}
		for _, split := range splitNames() {
			candidates := found[split]
			if len(candidates) == 2 && isNamedAsCopy(candidates[1].name, candidates[0].name) && r.appliesRevisedRule() {
				candidates = candidates[:1]
			}
			switch {
			case len(candidates) > 1 && tier == "common":
				return nil, nil, r.ambiguityError(
					fmt.Sprintf("%s and %s both contain %s images; merge the two folders to use both", candidates[0].relPath, candidates[1].relPath, split),
					[]Alternative{r.chooseToLeaveOut(candidates[1]), r.chooseToLeaveOut(candidates[0])})
			case len(candidates) == 1:
				splitDirs[split] = candidates[0]
				others = slices.DeleteFunc(others, func(f treeNode) bool { return f == candidates[0] })
				if tier == "train" {
					_, prefix = splitFromName(candidates[0].displayName())
				}
			}
		}
	}
	return splitDirs, others, nil
}

// isNamedAsCopy reports whether name is that of original with a word such as " - Copy".
func isNamedAsCopy(name, original string) bool {
	rest, ok := strings.CutPrefix(name, original)
	return ok && hasMatchingWord(rest, copyWord)
}

// class is a folder whose images have the same label.
type class struct {
	name string
	treeNode
}

// classesIn returns the class folders in p.
func classesIn(p treeNode) (all []class) {
	for _, f := range p.imageFolders() {
		if p.groupsByLetter {
			all = appendNestedClasses(all, f, "")
		} else {
			all = append(all, class{normalizeName(f.displayName()), f})
		}
	}
	return all
}

// markLetterFolders finds the folders in and below f whose subfolders group classes by their
// initial, as in Places: a/abbey, a/arch, b/beach. The mode Legacy does not compare the initials.
func (r *datasetReader) markLetterFolders(f *folder) {
	letters, others, hasInitials := 0, 0, true
	for _, g := range f.folders {
		if r.markLetterFolders(g); g.total == 0 {
			continue
		}
		if len(g.name) > 1 || len(g.images) > 0 {
			others++
			continue
		}
		letters++
		for _, class := range g.folders {
			word := wordPattern.FindString(class.name)
			startsWithLetter := len(word) > 1 && strings.HasPrefix(class.name, word) && strings.EqualFold(word[:1], g.name)
			hasInitials = hasInitials && (startsWithLetter || class.total == 0)
		}
	}
	areLetters := letters > 1 && others == 0
	f.groupsByLetter = areLetters && (hasInitials || r.options.Mode == Legacy)
	r.differsFromLegacy = r.differsFromLegacy || areLetters && !f.groupsByLetter
}

// appendNestedClasses appends the folders below p that directly contain images, such as
// apartment_building/outdoor.
func appendNestedClasses(all []class, p treeNode, name string) []class {
	for _, f := range p.imageFolders() {
		deep := path.Join(name, normalizeName(f.name))
		if len(f.images) > 0 {
			all = append(all, class{deep, treeNode{&folder{images: f.images, total: len(f.images), first: f.first}, f.relPath}})
		}
		all = appendNestedClasses(all, f, deep)
	}
	return all
}

// classNames returns the sorted, distinct names of classes.
func classNames(classes []class) []string {
	var names []string
	for _, c := range classes {
		names = append(names, c.name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// differOnlyInNumbering reports whether names differ only in a number or a final letter.
func differOnlyInNumbering(names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		return serialMarker.ReplaceAllString(name, "") != serialMarker.ReplaceAllString(names[0], "")
	})
}

// normalizeName returns a class name in the form used for comparison and display: valid UTF-8 in
// NFC, without control characters.
func normalizeName(name string) string {
	if !utf8.ValidString(name) {
		name = textfile.DecodeWindows1252([]byte(name))
	}
	if strings.ContainsFunc(name, unicode.IsControl) {
		name = strings.Join(strings.FieldsFunc(name, func(c rune) bool { return unicode.IsControl(c) || c == ' ' }), " ")
	}
	return norm.NFC.String(name)
}
