package imagenet

import (
	"regexp"
	"slices"
)

// AreClasses reports whether a dataset's classes are those of ImageNet, of a subset or of a superset such as ImageNet-21k.
func AreClasses(classes []string) bool {
	areIDs := len(classes) > 0 && !slices.ContainsFunc(classes, func(name string) bool { return !IsID(name) })
	return areIDs || isEnglishList(classes) || isNumberList(classes)
}

var imagePath = regexp.MustCompile(`(^|/)(ILSVRC2012_(val|test)_\d{8}|n\d{8}[_/])[^/]*$`)

// IsImagePath reports whether a file is named like a photo of ImageNet, or is in the folder of a WordNet ID.
func IsImagePath(path string) bool { return imagePath.MatchString(path) }
