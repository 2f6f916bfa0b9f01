package archive

import (
	"archive/zip"
	"encoding/binary"
	"hash/crc32"
	"path"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"

	"mp/data"
)

// checkFolderName returns ErrData if a folder's name, which may be a class, is not UTF-8.
func checkFolderName(name string) error {
	if utf8.ValidString(name) {
		return nil
	}
	return data.Errorf("refused: the folder name %q is not UTF-8, and the archive does not record its encoding; "+
		"unpack it yourself, with `unzip -O CODEPAGE` or `bsdtar --options hdrcharset=CODEPAGE -xf` (CP850 or CP1252 for Western European languages, "+
		"CP932 for Japanese, CP936 or CP950 for Chinese, CP949 for Korean, CP866 or CP1251 for Russian), and specify the folder", name)
}

// decodeZipName returns the path of a zip entry, with slashes. A file name that is not UTF-8 is in code page 437,
// as the format specifies. Folder names are left to checkFolderName.
func decodeZipName(entry *zip.File) string {
	name := entry.Name
	if unicodeName, ok := unicodePath(entry); ok {
		name = unicodeName
	}
	// Some Windows programs separate with backslashes, but in Shift-JIS, GBK and Big5 that byte is also part of characters.
	if utf8.ValidString(name) || !strings.Contains(name, "/") {
		name = strings.ReplaceAll(name, `\`, "/")
	}

	dir, file := path.Split(name)
	if !utf8.ValidString(file) {
		file, _ = charmap.CodePage437.NewDecoder().String(file) // every byte is valid
	}
	return dir + file
}

// unicodePath returns the name in Info-ZIP's Unicode Path field, which WinRAR and WinZip also write.
func unicodePath(entry *zip.File) (string, bool) {
	const fieldID, version = 0x7075, 1
	for extra := entry.Extra; len(extra) >= 4; {
		id := binary.LittleEndian.Uint16(extra)
		end := min(4+int(binary.LittleEndian.Uint16(extra[2:])), len(extra))
		if field := extra[4:end]; id == fieldID && len(field) > 5 && field[0] == version {
			isCurrent := binary.LittleEndian.Uint32(field[1:]) == crc32.ChecksumIEEE([]byte(entry.Name))
			return string(field[5:]), isCurrent && utf8.Valid(field[5:])
		}
		extra = extra[end:]
	}
	return "", false
}
