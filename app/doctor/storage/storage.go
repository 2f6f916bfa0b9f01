// Package storage finds the places where mp keeps data, with their sizes and the commands that free them. It changes nothing.
package storage

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"mp/internal/perm"
	"mp/internal/shell"
	"mp/internal/tempdir"
)

// Config says where to look. Empty paths are skipped.
type Config struct {
	UserCache   string
	WorkerCache string // if not the default
	HubCache    string
	Runs        string
	DataDir     string // of a coordinator
	Temp        string
	Dataset     string // in addition to those that runs name
}

// Place is a folder with data of mp.
type Place struct {
	Kind    string
	Path    string
	Bytes   int64
	Note    string // what Command loses, or why there is none
	Command string // frees the space; empty if no command can do so safely
}

// List returns the places that hold data.
func List(c Config) []Place {
	all := slices.Concat(c.listRuns(), c.listDatasets(), c.listCoordinator(), c.listCaches(), c.listTemporary())
	return slices.DeleteFunc(all, func(p Place) bool { return p.Bytes == 0 && p.Kind != kindTemporary })
}

const kindTemporary = "temporary files"

func (c Config) listTemporary() (all []Place) {
	abandoned, active := tempdir.List(c.Temp)
	if len(abandoned) > 0 {
		p := newRemovable(kindTemporary, "left by commands that were killed or have failed", abandoned...)
		p.Path = c.Temp
		all = append(all, p)
	}
	if len(active) > 0 {
		all = append(all, Place{Kind: kindTemporary, Path: c.Temp, Bytes: measure(active...).bytes, Note: "a running mp may be using them"})
	}
	return all
}

// newRemovable returns a place whose paths hold only files of mp.
func newRemovable(kind, note string, paths ...string) Place {
	return newPlace(kind, paths[0], measure(paths...), note, shell.Command("rm -rf {...}", paths))
}

// newPlace omits the command if it would delete another user's files.
func newPlace(kind, path string, u usage, note, command string) Place {
	if u.hasForeignFiles {
		return Place{Kind: kind, Path: path, Bytes: u.bytes, Note: "some of these files belong to other users"}
	}
	return Place{Kind: kind, Path: path, Bytes: u.bytes, Note: note, Command: command}
}

type usage struct {
	bytes           int64
	hasForeignFiles bool
}

// measure adds up the files at and below paths. It counts hard links once, and does not follow symbolic ones.
func measure(paths ...string) (u usage) {
	type inode struct{ device, number uint64 }
	isCounted := map[inode]bool{}
	for _, root := range paths {
		_ = filepath.WalkDir(root, func(_ string, entry fs.DirEntry, err error) error {
			if err != nil {
				return nil // missing, or closed to this user
			}
			info, err := entry.Info()
			if err != nil {
				return nil
			}
			u.hasForeignFiles = u.hasForeignFiles || !perm.IsOwnFile(info)
			stat := info.Sys().(*syscall.Stat_t)
			if id := (inode{stat.Dev, stat.Ino}); info.Mode().IsRegular() && !isCounted[id] {
				isCounted[id] = true
				u.bytes += info.Size()
			}
			return nil
		})
	}
	return u
}

// listEntries returns the paths of the entries of dir that match.
func listEntries(dir string, matches func(name string) bool) (paths []string) {
	entries, _ := os.ReadDir(dir) // most places do not exist
	for _, e := range entries {
		if matches(e.Name()) {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths
}

func matchAny(string) bool { return true }
