package layout

import (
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
	// structural matches the names of folders that organise a dataset, and are unlikely to be classes.
	structural = regexp.MustCompile(`(?i)^(images|imgs|jpegimages|annotations?|unlabell?ed|(.*[_ -])?(part|shard|batch|fold|chunk|split|images)[_ -]?\d+)$`)
	// serial matches what distinguishes numbered folders, such as day1, site_b or 2024-05.
	serial = regexp.MustCompile(`\d+|(^|[_ -])\pL$`)
)

// words splits a name at punctuation, digits and inner capitals, and returns the words in lower case.
func words(name string) []string {
	return wordPattern.FindAllString(textfile.Fold(innerCapital.ReplaceAllString(name, "$1 $2")), -1)
}

func hasWord(name string, some ...string) bool {
	return slices.ContainsFunc(words(name), func(w string) bool { return slices.Contains(some, w) })
}

// splitIn returns the split that a name such as seg_train or test1 mentions, and its other distinctive words. It returns "" for a name
// that mentions none or several.
func splitIn(name string) (split data.Split, rest string) {
	for _, w := range words(name) {
		s, _ := data.SplitOf(w)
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

// splitOfPath returns the split of the innermost folder of a path that is named like one.
func splitOfPath(name string) data.Split {
	for _, folder := range slices.Backward(strings.Split(path.Dir(name), "/")) {
		if split, _ := data.SplitOf(folder); split != "" {
			return split
		}
	}
	return ""
}

// splitFolders returns the folders in p that are named like splits, and the other ones. A name with a distinctive word counts only if the
// training folder has the same word, so that cars_train and cars_test are splits, but bullet_train and test_tube are not.
func (r *reading) splitFolders(p place) (parts map[data.Split]place, others []place, err error) {
	parts = map[data.Split]place{}
	others = p.full()
	prefix := ""
	for _, tier := range []string{"common", "plain", "train", "prefixed"} {
		found := map[data.Split][]place{}
		for _, f := range others {
			split, rest := splitIn(f.title())
			_, common := data.SplitOf(f.title())
			matches := map[string]bool{"common": common, "plain": rest == "", "train": split == data.Train && len(others) <= 4, "prefixed": rest == prefix}
			if split != "" && parts[split].folder == nil && matches[tier] {
				found[split] = append(found[split], f)
			}
		}
		for _, split := range splitNames() {
			switch same := found[split]; {
			case len(same) > 1 && tier == "common":
				return nil, nil, data.Errorf("open dataset %s: %s and %s both contain %s images; merge the two folders, or list both in %s", r.dir, same[0].at, same[1].at, split, DescriptionFile)
			case len(same) == 1:
				parts[split] = same[0]
				others = slices.DeleteFunc(others, func(f place) bool { return f == same[0] })
				if tier == "train" {
					_, prefix = splitIn(same[0].title())
				}
			}
		}
	}
	return parts, others, nil
}

// class is a folder whose images have the same label.
type class struct {
	name string
	place
}

// classesIn returns the class folders in p. If all have single letters as names, as in Places (a/abbey, a/arch), the classes are the
// folders in them.
func classesIn(p place) []class {
	var all []class
	lettered := true
	for _, f := range p.full() {
		all = append(all, class{plainName(f.title()), f})
		lettered = lettered && len(f.name) == 1 && len(f.images) == 0
	}
	if !lettered || len(all) < 2 {
		return all
	}
	letters := all
	all = nil
	for _, l := range letters {
		all = appendDeep(all, l.place, "")
	}
	return all
}

// appendDeep appends the folders below p that contain images directly, such as apartment_building/outdoor.
func appendDeep(all []class, p place, name string) []class {
	for _, f := range p.full() {
		deep := path.Join(name, plainName(f.name))
		if len(f.images) > 0 {
			all = append(all, class{deep, place{&folder{images: f.images, total: len(f.images), first: f.first}, f.at}})
		}
		all = appendDeep(all, f, deep)
	}
	return all
}

func classNames(classes []class) []string {
	var names []string
	for _, c := range classes {
		names = append(names, c.name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// areSerial reports whether names differ only in a number or a final letter.
func areSerial(names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		return serial.ReplaceAllString(name, "") != serial.ReplaceAllString(names[0], "")
	})
}

// plainName returns a class name as it is compared and shown: valid UTF-8 in NFC, without control characters.
func plainName(name string) string {
	if !utf8.ValidString(name) {
		name = textfile.Western([]byte(name))
	}
	if strings.ContainsFunc(name, unicode.IsControl) {
		name = strings.Join(strings.FieldsFunc(name, func(c rune) bool { return unicode.IsControl(c) || c == ' ' }), " ")
	}
	return norm.NFC.String(name)
}
