package layouts

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/japanese"
	"golang.org/x/text/unicode/norm"
)

// addSideFiles adds files that come with downloads and have no bearing on the labels.
func (d *dataset) addSideFiles() {
	if d.chance("documents", 25) {
		d.files["README.md"] = []byte("# Photos\n\nSee train.csv for the labels of the test images.\n")
		d.files["LICENSE.txt"] = []byte("Creative Commons Attribution 4.0\n\nYou are free to share and adapt.\n")
		d.files["dataset-metadata.json"] = []byte(`{"title": "Photos", "id": "someone/photos", "licenses": [{"name": "CC0-1.0"}]}`)
		d.files["train.py"] = []byte("import torch\n")
	}
	if name := d.pick("illustration", 6, "", "preview.png", "class_distribution.png", "docs/examples.png"); name != "" {
		d.files[name] = imageFile(0, unrelated, ".png")
	}
	if d.chance("system files", 12) {
		for _, name := range slices.Sorted(maps.Keys(d.files)) {
			dir, base := path.Split(name)
			d.files[dir+".DS_Store"], d.files[dir+"Thumbs.db"] = []byte("\x00\x00\x00\x01Bud1"), []byte("\xd0\xcf\x11\xe0")
			d.files["__MACOSX/"+dir+"._"+base] = []byte("\x00\x05\x16\x07")
		}
	}
}

// wrap moves the files into the dataset's folder or archive, and sets d.path. Afterwards d.files has
// all files.
func (d *dataset) wrap() {
	prefix := d.pick("enclosing folders", 25, "", "photos/", "archive/Photo Set v2/", "data/data/")
	decomposed := d.chance("macOS names", 10)
	files := map[string][]byte{}
	for name, content := range d.files {
		if decomposed {
			name = norm.NFD.String(name)
		}
		files[prefix+name] = content
	}
	d.files, d.path = d.external, "dataset"
	switch kind := d.pick("archive", 16, "", "zip", "zip", "zip in a folder", "Windows zip", "legacy zip", "tar", "tar.gz",
		"unpacked legacy zip", "zip per folder"); kind {
	case "":
		for name, content := range files {
			d.files["dataset/"+name] = content
		}
		return
	case "unpacked legacy zip": // unzip keeps the bytes of the names
		for name, content := range files {
			d.files["dataset/"+d.encodeLegacyName(name, charmap.Windows1252)] = content
		}
		return
	case "zip per folder":
		d.zipEachFolder(files)
		return
	case "zip in a folder":
		d.files["dataset/archive.zip"] = zipFiles(files, nil)
		return
	case "zip":
		d.files["dataset.zip"] = zipFiles(files, nil)
	case "Windows zip":
		d.files["dataset.zip"] = zipFiles(files, func(name string) string { return strings.ReplaceAll(name, "/", `\`) })
	case "legacy zip":
		d.files["dataset.zip"] = zipFiles(files, func(name string) string { return d.encodeLegacyName(name, charmap.CodePage437) })
	case "tar":
		d.files["dataset.tar"] = tarFiles(files)
	case "tar.gz":
		var b bytes.Buffer
		w, _ := gzip.NewWriterLevel(&b, gzip.NoCompression)
		w.Write(tarFiles(files))
		must(w.Close())
		d.files["dataset.tar.gz"] = b.Bytes()
	}
	for name := range d.files {
		if strings.HasPrefix(name, "dataset.") {
			d.path = name
		}
	}
}

// zipEachFolder stores each top-level folder as an archive, as Kaggle's competitions do. If there are
// images or containers outside folders, it stores the files as they are.
func (d *dataset) zipEachFolder(files map[string][]byte) {
	archives, isPossible := map[string]map[string][]byte{}, true
	for name := range files {
		isText := slices.Contains([]string{".csv", ".tsv", ".txt", ".json", ".jsonl", ".md", ".py"}, path.Ext(name))
		isPossible = isPossible && (isText || strings.Contains(name, "/"))
	}
	for name, content := range files {
		folder, _, isInFolder := strings.Cut(name, "/")
		if !isInFolder || !isPossible || folder == "__MACOSX" {
			d.files["dataset/"+name] = content
			continue
		}
		if archives[folder] == nil {
			archives[folder] = map[string][]byte{}
		}
		archives[folder][name] = content
	}
	for folder, members := range archives {
		d.files["dataset/"+folder+".zip"] = zipFiles(members, nil)
	}
}

// encodeLegacyName encodes a name as Windows does in Western Europe, Russia or Japan. Nothing records
// which, so a refusal is correct.
func (d *dataset) encodeLegacyName(name string, western encoding.Encoding) string {
	for _, e := range []encoding.Encoding{western, charmap.CodePage866, japanese.ShiftJIS} {
		if encoded, err := e.NewEncoder().String(norm.NFC.String(name)); err == nil {
			if !utf8.ValidString(encoded) {
				d.allowRefusal("encoding")
			}
			return encoded
		}
	}
	return name
}

// zipFiles returns a zip file. rename, if it is not nil, changes the stored names.
func zipFiles(files map[string][]byte, rename func(string) string) []byte {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		header := &zip.FileHeader{Name: name}
		if rename != nil {
			header.Name = rename(name)
		}
		w, err := z.CreateHeader(header)
		must(err)
		w.Write(files[name])
	}
	must(z.Close())
	return b.Bytes()
}

func tarFiles(files map[string][]byte) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		must(w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(files[name]))}))
		w.Write(files[name])
	}
	must(w.Close())
	return b.Bytes()
}
