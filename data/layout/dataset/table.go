package dataset

import (
	"cmp"
	"fmt"
	"maps"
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

	t := &tables.Table{Name: name, File: file, Ignored: r.Ignored, ChosenLabelColumns: r.ChosenLabelColumns}
	t.Folder = r.findMountedFolder(file)
	if file == "" {
		if found := r.Match(name); len(found) == 1 {
			name = found[0].RelPath
		}
		t.File = r.Path(name)
		t.Folder = strings.TrimPrefix(path.Dir("/"+name), "/")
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

// OpenTable reads a table with the delimiter, ids and image column that s specifies, if any. The result is cached.
func (r *Reader) OpenTable(name string, s *reading.Source) (*tables.Table, error) {
	declared := *s
	if s.List == name && reading.IsTable(s.Labels) { // the image column is that of the labels
		declared.ImageColumn = ""
	}
	key := [4]string{name, s.Delimiter, s.IDs, declared.ImageColumn}
	if t := r.Tables[key]; t != nil {
		return t, nil
	}
	plain := r.Tables[[4]string{name, s.Delimiter, s.IDs}]
	if plain != nil && plain.ImageColumn >= 0 && plain.ImageColumn == plain.ColumnIndex(declared.ImageColumn) {
		return plain, nil
	}

	t, err := r.ReadTable(name)
	if err == nil && s.IDs != "" {
		t.IDs, err = r.readIDs(s.IDs)
	}
	if err != nil {
		return nil, err
	}

	parsed, err := t.Parse(r, &declared)
	namesImages := err == nil && len(parsed.Sample) > 0 && (parsed.NamesImages(r) || slices.ContainsFunc(parsed.Sample[0], naming.IsImageName))
	if namesImages || name == r.Overrides.Labels || tables.HasStandardName(name) {
		r.MarkRelevant(t)
	}
	if err != nil {
		return nil, err
	}
	r.Tables[key] = parsed
	return parsed, nil
}

// findMountedFolder returns the name of the folder of a file that is among outside images, or else "".
func (r *Reader) findMountedFolder(file string) string {
	for _, m := range r.Outside {
		if rest, ok := strings.CutPrefix(path.Dir(file)+"/", m.Dir+"/"); ok {
			return path.Join(m.RelPath, rest)
		}
	}
	return ""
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

// FindNumber implements tables.Resolver.
func (r *Reader) FindNumber(digits string, q filetree.Query) int {
	if !naming.IsDigits(digits) {
		return filetree.Missing
	}
	for _, e := range r.Finder.Images[len(r.numbered.Images):] {
		r.numbered.Images = append(r.numbered.Images, data.Entry{Name: "0" + strings.TrimLeft(filetree.LastComponents(e.Name, 1), "0")})
	}
	return r.numbered.Find("0"+strings.TrimLeft(digits, "0"), q)
}

// FindUpload implements tables.Resolver.
func (r *Reader) FindUpload(name string, q filetree.Query) int {
	for _, e := range r.Finder.Images[len(r.uploads.Images):] {
		r.uploads.Images = append(r.uploads.Images, data.Entry{Name: path.Join(path.Dir(e.Name), naming.FormatUploadName(e.Name))})
	}
	return r.uploads.Find(name, q)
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
	return err == nil && t.IsExport()
}

// OpenImageList is like OpenTable, but returns an error unless the table names an existing image.
func (r *Reader) OpenImageList(name string, s *reading.Source) (*tables.Table, error) {
	t, err := r.OpenTable(name, s)
	if err != nil || len(t.ImageCandidates) > 0 {
		return t, err
	}
	if len(t.Sample) > 0 {
		if i := slices.IndexFunc(t.Sample[0], naming.IsImageName); i >= 0 {
			return nil, data.Errorf("read %s: none of the listed images exists, such as %s", t.File, t.Sample[0][i])
		}
	}
	return nil, data.Errorf("read %s: it lists no existing image", t.File)
}

// OpenIdentifyingTable is like OpenImageList, but asks for the image column unless that is determined.
func (r *Reader) OpenIdentifyingTable(name string, s *reading.Source) (*tables.Table, error) {
	t, err := r.OpenImageList(name, s)
	if err != nil || t.ImageColumn >= 0 {
		return t, err
	}
	reason := t.Name + " needs exactly one column of file names, or of stems that each name another existing image"
	return nil, r.AmbiguityError(reason, t.ColumnAlternatives("image-column", t.ImageCandidates))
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
		_ = t.ForEachRecord(func(_ int, cells []string) error { // reading the rows reports errors
			if value := tables.CellAt(cells, column); value != "" {
				splits[cmp.Or(tables.ParseSplitValue(value, title, r.Overrides.SplitValues), data.Val)] = true
			}
			return nil
		})
	}
	return splits
}
