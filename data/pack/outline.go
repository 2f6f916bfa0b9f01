package pack

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"mp/internal/fspath"
)

// An outline is a current pack without its records. Other programs may overwrite or delete the pack, and a copy would
// double its cost. With the outline, Packs.Restore finds the records again.

const outlinePrefix = ".mp-outline."

// outlineName matches .mp-outline.HASH.NAME, for the pack NAME.pack.
var outlineName = regexp.MustCompile(`^\.mp-outline\.[0-9a-f]{16}\.(.+)$`)

// locateOutline returns the outline of the version with a hash of the pack at path.
func locateOutline(path string, hash [sha256.Size]byte) string {
	return filepath.Join(filepath.Dir(path), outlinePrefix+shortenHash(hash)+"."+strings.TrimSuffix(OriginalName(path), ".pack"))
}

// locateOutlined returns the path that the pack of an outline had.
func locateOutlined(outline string) string {
	return filepath.Join(filepath.Dir(outline), outlineName.ReplaceAllString(filepath.Base(outline), "$1.pack"))
}

// isExposed reports whether the pack at path is a visible file, unlike replaced packs and those of extra data.
func isExposed(path string) bool {
	return !IsReplaced(path) && !isExtra(path) && !strings.Contains(path, "/"+ExtraFolder+"/")
}

// saveOutline writes the outline of an exposed pack that was made from source files, unless it exists.
func (p *Pack) saveOutline() error {
	path := locateOutline(p.path, p.h.hash)
	if !isExposed(p.path) || p.manifest.createdAt == 0 || p.Len() > maxDeltaImages || fspath.Exists(path) {
		return nil
	}

	m := p.manifest
	m.count = 0
	return replaceCompanion(p.path, path, func(w io.Writer) error {
		z, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // the level is valid
		z.Write(appendSized(nil, m.encode()))          // Close repeats an error
		_, err := io.Copy(z, io.NewSectionReader(p.file, 0, int64(p.h.records.offset)))
		return cmp.Or(err, z.Close())
	})
}

// openOutline writes the pack of an outline to the empty file f, with zeros for its records. It takes ownership of f.
func openOutline(path string, f *os.File) (*Pack, error) {
	m, start, err := readOutline(path)
	var h packHeader
	if err == nil {
		err = h.parsePage(start[:packPage])
	}
	if err == nil {
		_, err = f.Write(start)
	}
	if err == nil {
		err = preallocate(f, int64(h.fileSize))
	}
	if err != nil {
		f.Close()
		return nil, err
	}

	p, err := OpenFile(f)
	if err == nil {
		p.manifest = m
	}
	return p, err
}

// readOutline returns the manifest without its stamps, and the pack's bytes before the records.
func readOutline(path string) (m manifest, start []byte, err error) {
	var mapped version
	defer mapped.close()
	raw, err := mapped.mapPath(path)
	if err != nil {
		return m, nil, err
	}
	z, err := gzip.NewReader(bytes.NewReader(raw))
	if err == nil {
		raw, err = io.ReadAll(io.LimitReader(z, maxDeltaIndexBytes))
	}
	if err != nil {
		return m, nil, errBadDelta
	}

	fields := fieldReader{rest: raw}
	if m, err = parseManifest(fields.readSized()); err != nil || len(fields.rest) < packPage {
		return m, nil, errBadDelta
	}
	return m, fields.rest, nil
}

// removeOutlines deletes the outline of a removed pack. Those of lost packs go with the last version, unless a run may need them.
func removeOutlines(removed Info) {
	os.Remove(locateOutline(removed.Path, removed.Hash))

	current := locateCurrent(removed.Path)
	folder := filepath.Dir(current)
	isVersion := func(path string) bool { return locateCurrent(path) == current }
	if slices.ContainsFunc(ListVersions([]string{folder}), isVersion) {
		return
	}
	for _, path := range listMatching(folder, outlineName) {
		if m, _, err := readOutline(path); err == nil && locateOutlined(path) == current && !mayHaveRuns(current, m.hash) {
			os.Remove(path)
		}
	}
}
