package inventory

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// This file lists the places in which a split may have its own class file.

// locateLabels returns the table of s, or else the folder of its class folders.
func locateLabels(s *reading.Source) string {
	if reading.IsTable(s.Labels) {
		return s.Labels
	}
	return s.Images[0]
}

// listLabelFolders returns the folder that has the labels of s, and for outside --val-data those around it, the innermost first.
func (m *Labeler) listLabelFolders(s *reading.Source) []string {
	folders := []string{s.Images[0]}
	if reading.IsTable(s.Labels) {
		folders[0] = path.Dir(s.Labels)
	}
	if !m.isValData(s) {
		return folders
	}

	for _, mount := range m.Outside {
		for dir := folders[0]; strings.HasPrefix(dir, mount.Dir+"/"); {
			dir = path.Dir(dir)
			folders = append(folders, dir)
		}
	}
	return folders
}

// findExportFolder returns the parent of the folder that the user has named for s, if that is one split
// of an export, such as export/val. Otherwise it returns "".
func (m *Labeler) findExportFolder(s *reading.Source) string {
	folders := m.listLabelFolders(s)
	named := folders[len(folders)-1]
	parent := path.Dir(named)
	if s == m.Description.Primary() && !m.Options.Unpacked {
		named = reading.AbsoluteIfExists(m.Dir)
		parent = ".."
	} else if !m.isValData(s) || !path.IsAbs(named) {
		return ""
	}

	if split, rest := naming.SplitFromName(path.Base(named)); split == "" || rest != "" {
		return ""
	}
	return parent
}

// isClassFileOf reports whether a file is in one of the places of s.
func (m *Labeler) isClassFileOf(s *reading.Source, name string) bool {
	return slices.Contains(m.listLabelFolders(s), path.Dir(name)) || path.Dir(name) == m.findExportFolder(s)
}

// listClassFileCandidates returns the unused files in folders. Unless one of them is named like a class file, it adds
// those of the export around s that are, and that mention known classes.
func (m *Labeler) listClassFileCandidates(s *reading.Source, folders []string, isClass func(string) bool) []string {
	files := m.listUnusedFiles(s, folders...)
	export := m.findExportFolder(s)
	mayBeClassFile := func(name string) bool {
		return isNamedLikeClassFile(name) || tables.IsClassFile(name) || mappingFileName.MatchString(simplifyFileName(name))
	}
	if export == "" || slices.ContainsFunc(files, mayBeClassFile) {
		return files
	}

	search := classFileSearch{isClass: isClass}
	for _, name := range m.listUnusedFiles(s, export) {
		if !mayBeClassFile(name) {
			continue
		}
		if t, err := m.ReadTable(name); err == nil && slices.ContainsFunc(search.splitCells(t.Text), isClass) {
			files = append(files, name)
		}
	}
	return files
}

// findOwnClassFile returns the file of class names that is nearest to the labels of s, unless it equals shared.
func (m *Labeler) findOwnClassFile(s *reading.Source, shared *tables.Table) *tables.Table {
	if !reading.IsTable(s.Labels) && !m.hasValDataFolders(s) {
		return nil
	}

	for i, folder := range m.listLabelFolders(s) {
		dir := m.Path(folder)
		if i == 0 && reading.IsTable(s.Labels) {
			table, err := m.OpenTable(s.Labels, s)
			if err != nil {
				return nil
			}
			dir = filepath.Dir(table.File) // it may be in an unpacked archive
		}
		if dir == filepath.Dir(shared.File) {
			return nil
		}

		files := m.readUsualClassFiles(s, folder, dir, shared)
		if at := slices.IndexFunc(files, func(t *tables.Table) bool { return t.Text != shared.Text }); at >= 0 {
			return files[at]
		}
		if len(files) > 0 {
			return nil
		}
	}
	return nil
}

// readUsualClassFiles returns the files in a folder of s that have a usual name of class files. dir is its path on disk.
func (m *Labeler) readUsualClassFiles(s *reading.Source, folder, dir string, shared *tables.Table) (files []*tables.Table) {
	entries, _ := os.ReadDir(dir) // the labels have been read through it
	for _, e := range entries {
		name := path.Join(folder, e.Name())
		mayLabelImages := naming.Stem(name) == "labels" && e.Name() != filepath.Base(shared.File)
		hasUsualName := tables.IsClassFile(name) || tables.IsSynsetFile(name)
		isClassFile := naming.KindOfExtension(name) == naming.TextFile && hasUsualName && !mayLabelImages
		if !isClassFile || name == s.Labels || name == s.List || m.IsIgnored(name) {
			continue
		}
		if t, err := m.readClassFile(name); err == nil {
			files = append(files, t)
		}
	}
	return files
}
