package archive

import (
	"archive/zip"
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/japanese"
	"golang.org/x/text/encoding/korean"
	"golang.org/x/text/encoding/simplifiedchinese"
	"golang.org/x/text/encoding/traditionalchinese"

	"mp/data/datatest"
)

// unpackNames unpacks an archive of empty files whose names are in an encoding. Its kind is "tar", "zip"
// or "zip with Unicode paths".
func unpackNames(t *testing.T, kind string, e encoding.Encoding, names ...string) (dir string, err error) {
	var b bytes.Buffer
	var members []datatest.Member
	z := zip.NewWriter(&b)
	for _, name := range names {
		raw, err := e.NewEncoder().String(name)
		if err != nil {
			t.Fatal(err)
		}
		header := &zip.FileHeader{Name: raw, NonUTF8: true}
		if kind == "zip with Unicode paths" {
			field := binary.LittleEndian.AppendUint32([]byte{0x75, 0x70, byte(5 + len(name)), 0, 1}, crc32.ChecksumIEEE([]byte(raw)))
			header.Extra = append(field, name...)
		}
		if _, err := z.CreateHeader(header); err != nil {
			t.Fatal(err)
		}
		members = append(members, datatest.Member{Name: raw})
	}
	z.Close()
	content, from := b.Bytes(), t.TempDir()
	if kind == "tar" {
		content = datatest.Tar(t, members...)
	}
	datatest.WriteFile(t, from, "archive", content)
	return UnpackOnce(t.Context(), filepath.Join(from, "archive"), Config{}, false)
}

func TestClassFoldersInAnUnknownEncodingAreRefused(t *testing.T) {
	for _, c := range []struct {
		encoding encoding.Encoding
		classes  string
	}{
		{japanese.ShiftJIS, "ソファ ソース"}, // the second byte of ソ is a backslash
		{japanese.ShiftJIS, "パン other"},
		{japanese.ShiftJIS, "other Tシャツ"},
		{japanese.EUCJP, "犬 猫"},
		{simplifiedchinese.GBK, "猫 狗"},
		{traditionalchinese.Big5, "成功 失敗"},
		{korean.EUCKR, "고양이 개"},
		{charmap.CodePage437, "café thé"},
		{charmap.CodePage866, "да нет"},
		{charmap.Windows1251, "кот пёс"},
	} {
		first, second, _ := strings.Cut(c.classes, " ")
		names := []string{"photos/" + first + "/1.png", "photos/" + second + "/2.png"}
		for _, kind := range []string{"zip", "tar"} {
			_, err := unpackNames(t, kind, c.encoding, names...)
			datatest.WantError(t, err, "not UTF-8", "encoding", "unzip -O")
		}
		dir, err := unpackNames(t, "zip with Unicode paths", c.encoding, names...)
		if err != nil || len(Notes(dir)) > 0 {
			t.Fatalf("%s with Unicode paths: error %v, notes %q", c.classes, err, Notes(dir))
		}
		for _, name := range names {
			datatest.WantFile(t, dir, name, "")
		}
	}
}

func TestFileNamesInAnUnknownEncodingKeepTheirStructure(t *testing.T) {
	dir, err := unpackNames(t, "zip", japanese.ShiftJIS, "cat/ソファ.png", "cat/ソース.png", "dog/机.png")
	if err != nil {
		t.Fatal(err)
	}
	if files, err := os.ReadDir(filepath.Join(dir, "cat")); len(files) != 2 || files[0].IsDir() {
		t.Errorf("cat has %v, %v, want two files", files, err)
	}
}

func TestBackslashesSeparateLegacyNames(t *testing.T) {
	dir, err := unpackNames(t, "zip", charmap.CodePage437, `cat\café.png`, `dog\thé.png`)
	if err != nil {
		t.Fatal(err)
	}
	datatest.WantFile(t, dir, "dog/thé.png", "")
	_, err = unpackNames(t, "zip", japanese.ShiftJIS, `ソファ\1.png`, `ソース\2.png`)
	datatest.WantError(t, err, "encoding")
}

func TestRepeatedMembersAreReported(t *testing.T) {
	dir, err := unpackNames(t, "zip", encoding.Nop, "cat/1.png", "dog/1.png", `cat\1.png`)
	if notes := Notes(dir); err != nil || len(notes) != 1 || !strings.HasSuffix(notes[0], "only the last is used: cat/1.png") {
		t.Errorf("error %v, notes %q", err, notes)
	}
}
