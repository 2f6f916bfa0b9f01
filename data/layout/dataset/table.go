package dataset

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/fspath"
	"mp/internal/shell"
	"mp/internal/textfile"
)

// ReadTable reads the text of a table, named as in dataset.yaml, without parsing its rows.
func (r *Reader) ReadTable(name string) (*tables.Table, error) {
	file, err := r.externalPath(name)
	if err != nil {
		return nil, err
	}

	t := &tables.Table{Name: name, File: file, Ignored: r.Ignored, AppliesRevisedRule: r.AppliesRevisedRule}
	t.ChosenImageColumn = r.Overrides.ImageColumn
	t.ChosenLabelColumns = r.ChosenLabelColumns
	t.ResolvesColumns = func() bool { return r.AppliesRevision(reading.ResolvedColumns) }
	if file == "" {
		if found := r.Match(name); len(found) == 1 {
			name = found[0].RelPath
		}
		t.File = r.Path(name)
		t.Query.Base = strings.TrimPrefix(path.Dir("/"+name), "/")
	}

	limit := int64(tables.MaxTable)
	if ext := strings.ToLower(path.Ext(name)); ext == ".json" {
		t.Delimiter = "json"
		limit = tables.MaxJSON
	} else if ext == ".jsonl" {
		t.Delimiter = "json"
	}

	if name == r.Options.Labels && file == "" && !fspath.Exists(t.File) {
		return t, data.Errorf("--labels %s: no such file in %s or in the working directory", name, r.Dir)
	}
	t.Text, err = filetree.ReadText(t.File, limit)
	if err == nil || t.Text == "" {
		return t, err
	}

	// The file is in another encoding. Its ASCII shows whether it matters, and CheckEncodings then rejects it.
	r.undecodable[t.File] = err
	if note := "ignored a file: " + err.Error(); !slices.Contains(r.Summary.Notes, note) {
		r.Summary.AddNote("%s", note)
	}
	return t, nil
}

// MarkRelevant records that t may describe the images, so that its text must be valid even if it is not used.
func (r *Reader) MarkRelevant(t *tables.Table) { r.relevant[t.File] = t.Name }

// CheckEncodings returns an error if a file that is used or relevant is not UTF-8. That error replaces the
// result of reading the dataset, which rests on incomplete text.
func (r *Reader) CheckEncodings() error {
	for _, file := range slices.Sorted(maps.Keys(r.undecodable)) {
		name, isRelevant := r.relevant[file]
		isExplicit := isRelevant && name == r.Overrides.Labels
		if r.Used[file] || isExplicit {
			return r.undecodable[file]
		}
		if isRelevant {
			return fmt.Errorf("%w; if the dataset does not need it, pass %s", r.undecodable[file], shell.Command("--ignore {}", name))
		}
	}
	return nil
}

// OpenTable reads a table with the delimiter and ids that s specifies, if any, and finds its
// delimiter, its header and the columns that may name images. The result is cached.
func (r *Reader) OpenTable(name string, s *reading.Source) (*tables.Table, error) {
	key := [3]string{name, s.Delimiter, s.IDs}
	if t := r.Tables[key]; t != nil {
		return t, nil
	}

	t, err := r.ReadTable(name)
	if err == nil && s.IDs != "" {
		t.IDs, err = r.readIDs(s.IDs)
	}
	if err != nil {
		return nil, err
	}

	unparsed := *t
	t, err = t.Parse(r, s.Delimiter)
	namesImages := err == nil && len(t.ImageCandidates) > 0
	if namesImages || name == r.Overrides.Labels || tables.IsLabelFileName(path.Base(name)) {
		r.MarkRelevant(&unparsed)
	}
	if err != nil {
		return nil, err
	}

	// The paths of a second dataset's table are relative to that one, although the first may have the same paths.
	if base := r.findMountedFolder(t); base != "" && r.listsDatasetImage(t) && t.ResolvesColumns() {
		unparsed.Query.Base = base
		if own, err := unparsed.Parse(outsideResolver{r}, s.Delimiter); err == nil && own.ListsExisting {
			t = own
		}
	}
	r.Tables[key] = t
	return t, nil
}

// outsideResolver finds paths only among the images outside the dataset's folder.
type outsideResolver struct{ *Reader }

func (r outsideResolver) FindPath(name string, q filetree.Query) int {
	scope := q.Scope
	q.Scope = func(i int) bool { return !r.RootNode().ContainsImage(i) && (scope == nil || scope(i)) }
	if at := r.Reader.FindPath(name, q); at != filetree.Outside {
		return at
	}
	return filetree.Missing
}

// findMountedFolder returns the name of the folder of t if that is among the outside images of --val-data, or else "".
func (r *Reader) findMountedFolder(t *tables.Table) string {
	if r.Options.ValData == "" || t.Name == r.Overrides.Labels {
		return ""
	}
	for _, m := range r.Outside {
		if rest, ok := strings.CutPrefix(path.Dir(t.File)+"/", m.Dir+"/"); ok {
			return path.Join(m.RelPath, rest)
		}
	}
	return ""
}

// listsDatasetImage reports whether a sampled row of t names an image in the dataset's own folder.
func (r *Reader) listsDatasetImage(t *tables.Table) bool {
	return t.ListsExisting && slices.ContainsFunc(t.Sample, func(row []string) bool {
		return r.RootNode().ContainsImage(t.FindImage(r, row, t.ImageCandidates[0], filetree.Query{}))
	})
}

// readIDs reads a table of identifiers and image paths, and marks the file as used.
func (r *Reader) readIDs(name string) (map[string]string, error) {
	t, err := r.ReadTable(name)
	if err != nil {
		return nil, err
	}

	t.Delimiter = cmp.Or(t.Delimiter, map[string]string{".csv": ",", ".tsv": "\t"}[strings.ToLower(path.Ext(name))], textfile.FirstSpace)
	ids := map[string]string{}
	r.MarkUsed(t)
	err = t.ForEachRow(func(line int, cells []string) error {
		if _, twice := ids[cells[0]]; twice || len(cells) != 2 {
			return fmt.Errorf("line %d: expected a unique identifier and an image", line)
		}
		ids[cells[0]] = cells[1]
		return nil
	})
	return ids, err
}

// FindPath implements tables.Resolver.
func (r *Reader) FindPath(name string, q filetree.Query) int { return r.Finder.Find(name, q) }

// FindURL implements tables.Resolver.
func (r *Reader) FindURL(name string, q filetree.Query) int {
	decoded, err := url.PathUnescape(name)
	if err != nil || r.Options.Mode == reading.Legacy {
		return filetree.Missing
	}
	at := r.Finder.Find(decoded, q)
	r.DiffersFromLegacy = r.DiffersFromLegacy || at != filetree.Missing
	return at
}

// FindUpload implements tables.Resolver.
func (r *Reader) FindUpload(name string, q filetree.Query) int {
	for _, e := range r.Finder.Images[len(r.uploads.Images):] {
		r.uploads.Images = append(r.uploads.Images, data.Entry{Name: path.Join(path.Dir(e.Name), naming.FormatUploadName(e.Name))})
	}
	return r.uploads.Find(name, q)
}

// ListFolderNames implements tables.Resolver.
func (r *Reader) ListFolderNames() map[string]bool {
	names := map[string]bool{}
	previous := ""
	for _, e := range r.Finder.Images {
		dir, _ := path.Split(e.Name)
		if dir == previous {
			continue
		}
		previous = dir
		for name := range strings.FieldsFuncSeq(dir, func(c rune) bool { return c == '/' }) {
			names[tables.FoldFolderName(name)] = true
		}
	}
	return names
}

// ListNeighbors implements tables.Resolver.
func (r *Reader) ListNeighbors(t *tables.Table) (neighbors []*tables.Table) {
	for _, dir := range slices.Compact([]string{path.Dir(t.Name), path.Dir(path.Dir(t.Name)), "."}) {
		for _, p := range r.Match(path.Join(dir, "*.?sv")) {
			if p.Folder != nil || p.RelPath == t.Name || len(neighbors) == tables.MaxTextFiles {
				continue
			}
			if other := r.ReadJoinedTable(p.RelPath); other != nil {
				neighbors = append(neighbors, other)
			}
		}
	}
	return neighbors
}

// ReadJoinedTable returns a table that need not name images, or nil if the file is too large or no table.
func (r *Reader) ReadJoinedTable(name string) *tables.Table {
	if info, err := os.Stat(r.Path(name)); err != nil || info.Size() > tables.MaxJoined {
		return nil
	}
	t, err := r.ReadTable(name)
	if err != nil || !t.ParseWithoutImages() {
		return nil
	}
	return t
}

// ListImages implements tables.Resolver.
func (r *Reader) ListImages() []data.Entry { return r.Finder.Images }

// MeasurePaddedWidth implements tables.Resolver.
func (r *Reader) MeasurePaddedWidth() int {
	for _, e := range r.Finder.Images {
		name := filetree.LastComponents(e.Name, 1)
		if !strings.HasPrefix(name, "0") {
			continue
		}
		if stem := naming.Stem(name); len(stem) > 1 && naming.IsDigits(stem) {
			return len(stem)
		}
	}
	return 0
}

// ResolveFilteredOut returns a resolver for the image files that the filter has removed.
func (r *Reader) ResolveFilteredOut() tables.Resolver {
	if r.removed == nil {
		r.removed = NewReader(r.Dir, r.Options)
	}
	r.removed.Finder = r.FilteredOut
	return r.removed
}

// IsExport reports whether a file is to be read as the export of a labelling tool, whatever its name.
func (r *Reader) IsExport(name string) bool {
	t, err := r.ReadTable(name)
	return err == nil && t.IsExport() && t.ResolvesColumns()
}

// OpenImageList reads a table and infers its delimiter, header and image columns. It returns an
// error unless the table lists an existing image.
func (r *Reader) OpenImageList(name string, s *reading.Source) (*tables.Table, error) {
	t, err := r.OpenTable(name, s)
	switch {
	case err != nil:
		return nil, err
	case len(t.ImageCandidates) == 0:
		return nil, data.Errorf("read %s: it lists no existing image", t.File)
	case !t.ListsExisting:
		return nil, data.Errorf("read %s: none of the listed images exists, such as %s", t.File, tables.CellAt(t.Sample[0], t.ImageCandidates[0]))
	}
	return t, nil
}

// FindAssignedSplits returns the splits to which t assigns rows, in the column that the user has
// chosen or else in those that look like splits. A value without a meaning counts as validation,
// because the user is asked about it later.
func (r *Reader) FindAssignedSplits(t *tables.Table) map[data.Split]bool {
	columns := []int{t.FieldIndex(r.Overrides.SplitColumn)}
	splits := map[data.Split]bool{}
	if r.Overrides.SplitColumn == "" {
		columns = t.SplitColumns()
	}

	for _, column := range columns {
		if column < 0 {
			continue
		}
		title := t.Title(column)
		_ = t.ForEachRow(func(line int, cells []string) error { // reading the rows reports errors
			if value := tables.CellAt(cells, column); line >= t.Start && value != "" {
				splits[cmp.Or(tables.ParseSplitValue(value, title, r.Overrides.SplitValues), data.Val)] = true
			}
			return nil
		})
	}
	return splits
}
