package naming

import (
	"path"
	"slices"
	"strings"

	"mp/data/archive"
)

// FileKind classifies a file by its name. Scanning never reads a file's content.
type FileKind uint8

const (
	OtherFile     FileKind = iota // skipped and counted
	ImageFile                     // in a supported format
	HEIFFile                      // HEIC or AVIF, which are unsupported
	TextFile                      // may be a label file or a list of images
	ArchiveFile                   // may contain images
	SystemFile                    // hidden, or added by an operating system or by mp
	MisnamedImage                 // see IsMisnamedImage
	BrokenLink                    // dangling, or points to an ancestor folder
	NumFileKinds  = int(BrokenLink) + 1
)

// maxExtensionLen is the length of ".jsonl".
const maxExtensionLen = 6

// KindOf classifies a file by its base name. Extensions are case-insensitive.
func KindOf(name string) FileKind {
	if hasControlCharacter(name) {
		return OtherFile
	}
	if name[0] == '.' { // such as .DS_Store, or the AppleDouble file ._photo.jpg
		return SystemFile
	}
	return KindOfExtension(name)
}

func hasControlCharacter(name string) bool {
	for i := range len(name) {
		if name[i] < ' ' || name[i] == 0x7f {
			return true
		}
	}
	return false
}

// IsMisnamedImage reports whether an image file is skipped for a control character in its base
// name. Lists and results need names that fit on one line.
func IsMisnamedImage(name string) bool { return hasControlCharacter(name) && HasImageExtension(name) }

// HasImageExtension reports whether name has the extension of an image format, whether or not that is
// supported.
func HasImageExtension(name string) bool {
	kind := KindOfExtension(name)
	return kind == ImageFile || kind == HEIFFile
}

// KindOfExtension is like KindOf, but accepts a path and does not check for hidden or invalid
// names.
func KindOfExtension(name string) FileKind {
	dot := strings.LastIndexByte(name, '.')
	if dot < 0 || len(name)-dot > maxExtensionLen {
		return OtherFile
	}

	var lower [maxExtensionLen]byte
	n := copy(lower[:], name[dot:])
	for i, c := range lower[:n] {
		if c >= 'A' && c <= 'Z' {
			lower[i] = c + 'a' - 'A'
		}
	}

	switch string(lower[:n]) {
	case ".jpg", ".jpeg", ".jpe", ".jfif", ".png", ".webp", ".bmp", ".tif", ".tiff", ".gif", ".ppm", ".pgm", ".pnm", ".pam":
		return ImageFile
	case ".heic", ".heif", ".hif", ".avif":
		return HEIFFile
	case ".csv", ".tsv", ".txt", ".lst", ".tab", ".json", ".jsonl", ".xlsx", ".xls", ".ods", ".mat":
		return TextFile
	case ".yaml":
		if name == DescriptionFile {
			return TextFile
		}
	case ".tar", ".tgz", ".txz", ".tzst", ".zip", ".gz", ".xz", ".zst":
		if archive.HasArchiveSuffix(name) {
			return ArchiveFile
		}
	case ".pack", ".made", ".part", ".db", ".ini": // mp's files, and Thumbs.db and desktop.ini of Windows
		if lower[1] == 'd' && !strings.EqualFold(name, "desktop.ini") && !strings.EqualFold(name, "thumbs.db") {
			return OtherFile
		}
		return SystemFile
	}
	return OtherFile
}

// IsSpreadsheet reports whether a file is a table in a binary format, which mp cannot read.
func IsSpreadsheet(name string) bool {
	return slices.Contains([]string{".xlsx", ".xls", ".ods", ".mat"}, strings.ToLower(path.Ext(name)))
}

// IsSystemFolder reports whether a folder is hidden, or one that operating systems add to disks and
// archives.
func IsSystemFolder(name string) bool {
	switch name {
	case "__MACOSX", "@eaDir", "#recycle", "$RECYCLE.BIN", "System Volume Information", "lost+found":
		return true
	}
	return name[0] == '.'
}

// IsSystemPath reports whether a path in an archive is a system file or is inside a system folder.
func IsSystemPath(name string) bool {
	folders, file := path.Split(name)
	for folder := range strings.SplitSeq(strings.TrimSuffix(folders, "/"), "/") {
		if folder != "" && IsSystemFolder(folder) {
			return true
		}
	}
	return IsSystemFolder(file) || KindOf(file) == SystemFile
}

// DescriptionFile is the name of the file in which users describe a dataset.
const DescriptionFile = "dataset.yaml"

// DisplayName returns a folder's name or, for an unpacked archive, the archive's name without its
// extension.
func DisplayName(name string) string {
	if file, ok := strings.CutSuffix(name, archive.UnpackedSuffix); ok {
		name, _ = archive.CutSuffix(file)
	}
	return name
}

func IsImageName(cell string) bool { return KindOfExtension(cell) == ImageFile }

// Stem returns a file's base name without its extension.
func Stem(name string) string { return strings.TrimSuffix(path.Base(name), path.Ext(name)) }

// IsDigits reports whether text consists of one or more decimal digits.
func IsDigits(text string) bool { return text != "" && strings.Trim(text, "0123456789") == "" }
