package layout

import (
	"path"
	"slices"
	"strings"

	"mp/data/archive"
)

// fileKind is what a file's name says of it. Nothing of a file is read to list it.
type fileKind uint8

const (
	otherFile    fileKind = iota // left out, and counted
	imageFile                    // of a format that mp reads
	phoneFile                    // HEIC or AVIF, which mp does not read
	textFile                     // may be a list of images
	archiveFile                  // may hold images
	systemFile                   // hidden, or added by an operating system or by mp
	brokenLink                   // leads nowhere, or to a folder above it
	runFolder                    // the output of a training run
	kindsOfFiles = int(runFolder) + 1
)

// longestEnding is that of .jsonl.
const longestEnding = 6

// kindOf tells by its ending, in any case, what a file is.
func kindOf(name string) fileKind {
	for i := range len(name) {
		if name[i] < ' ' || name[i] == 0x7f { // lists and results name an image in one line
			return otherFile
		}
	}
	if name[0] == '.' { // .DS_Store, and ._photo.jpg, which a Mac adds to photo.jpg on other disks
		return systemFile
	}
	return kindOfEnding(name)
}

// IsPicture says by the ending of a file's name that somebody means it to be a picture, whether or not it can be read.
func IsPicture(name string) bool {
	kind := kindOfEnding(name)
	return kind == imageFile || kind == phoneFile
}

func kindOfEnding(name string) fileKind {
	dot := strings.LastIndexByte(name, '.')
	if dot < 0 || len(name)-dot > longestEnding {
		return otherFile
	}
	var lower [longestEnding]byte
	n := copy(lower[:], name[dot:])
	for i, c := range lower[:n] {
		if c >= 'A' && c <= 'Z' {
			lower[i] = c + 'a' - 'A'
		}
	}
	switch string(lower[:n]) {
	case ".jpg", ".jpeg", ".jpe", ".jfif", ".png", ".webp", ".bmp", ".tif", ".tiff", ".gif", ".ppm", ".pgm", ".pnm", ".pam":
		return imageFile
	case ".heic", ".heif", ".hif", ".avif":
		return phoneFile
	case ".csv", ".tsv", ".txt", ".lst", ".tab", ".json", ".jsonl", ".xlsx", ".xls", ".ods", ".mat":
		return textFile
	case ".yaml":
		if name == DescriptionFile {
			return textFile
		}
	case ".tar", ".tgz", ".txz", ".tzst", ".zip", ".gz", ".xz", ".zst":
		if archive.IsName(name) {
			return archiveFile
		}
	case ".pack", ".made", ".part", ".db", ".ini": // mp's own; Thumbs.db and desktop.ini of Windows
		if lower[1] == 'd' && !strings.EqualFold(name, "desktop.ini") && !strings.EqualFold(name, "thumbs.db") {
			return otherFile
		}
		return systemFile
	}
	return otherFile
}

// isSheet reports whether a file is a table in a binary format, which mp cannot read.
func isSheet(name string) bool {
	return slices.Contains([]string{".xlsx", ".xls", ".ods", ".mat"}, strings.ToLower(path.Ext(name)))
}

// isSystemFolder says whether a folder is a program's and not a person's: hidden ones, and those that systems add to disks and
// archives.
func isSystemFolder(name string) bool {
	switch name {
	case "__MACOSX", "@eaDir", "#recycle", "$RECYCLE.BIN", "System Volume Information", "lost+found":
		return true
	}
	return name[0] == '.'
}

// isSystemPath says whether a file in an archive, or a folder above it, is a program's.
func isSystemPath(name string) bool {
	folders, file := path.Split(name)
	for _, folder := range strings.Split(strings.TrimSuffix(folders, "/"), "/") {
		if folder != "" && isSystemFolder(folder) {
			return true
		}
	}
	return isSystemFolder(file) || kindOf(file) == systemFile
}

// isOwn reports whether mp itself wrote a file or folder next to the images.
func isOwn(name string) bool {
	ext := path.Ext(name)
	return ext == ".pack" || ext == ".made" || ext == ".part" || strings.HasPrefix(name, ".mp-")
}
