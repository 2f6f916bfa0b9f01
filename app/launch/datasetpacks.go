package launch

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/pack"
	"mp/internal/fspath"
	"mp/internal/shell"
	"mp/run"
	"mp/worker/packs"
)

// DatasetPack is a pack of a dataset, with the runs that used it. Its name is the start of its hash.
type DatasetPack struct {
	Name       string   `json:"name"`
	Path       string   `json:"path"`
	Bytes      int64    `json:"bytes"`
	Images     int      `json:"images"`
	IsReplaced bool     `json:"replaced"`
	LostBase   string   `json:"lost_base,omitempty"`   // see pack.FindLostBase
	LacksSpace bool     `json:"lacks_space,omitempty"` // it was not removed, because the images that it shares could not be moved
	Unfinished []string `json:"unfinished_runs,omitempty"`
	Missing    []string `json:"missing_runs,omitempty"` // unfinished, and then moved or deleted
	Unknown    []string `json:"unknown_runs,omitempty"` // unfinished when they claimed it; this user cannot examine them
	Finished   []string `json:"finished_runs,omitempty"`

	claims []string // their paths
}

// CanBeFreed reports whether neither new runs nor an unfinished one need the pack.
func (p DatasetPack) CanBeFreed() bool { return p.IsReplaced && !p.mayBeNeeded() && !p.LacksSpace }

func (p DatasetPack) mayBeNeeded() bool { return len(p.Unfinished)+len(p.Missing)+len(p.Unknown) > 0 }

// DatasetPacks is the result of ListDatasetPacks.
type DatasetPacks struct {
	Dir     string        `json:"dir"`
	Packs   []DatasetPack `json:"packs"`   // kept
	Removed []DatasetPack `json:"removed"` // see SelectForRemoval
}

// ListDatasetPacks returns the current and replaced packs of the dataset at path. It looks for their runs in
// the directory runs, and next to every run that has claimed one.
func ListDatasetPacks(path, runs string) (DatasetPacks, error) {
	pack.Migrate(path)
	folders := listAllPackFolders(path)
	paths := pack.ListVersions(folders)
	if len(paths) == 0 && !fspath.Exists(path) {
		return DatasetPacks{}, data.Errorf("%s does not exist: specify a dataset, or omit it for the workers' cache", path)
	}

	claims := readClaims(folders)
	users := findPackUsers(claims, runs)
	list := DatasetPacks{Dir: path, Packs: []DatasetPack{}, Removed: []DatasetPack{}}
	for _, file := range paths {
		p, err := pack.ReadInfo(file)
		if err != nil {
			continue // `mp data verify` reports it
		}
		row := DatasetPack{Name: p.ShortHash(), Path: file, Bytes: p.Bytes, Images: p.Images, IsReplaced: pack.IsReplaced(file)}
		row.LostBase = pack.FindLostBase(file)
		row.addRuns(users, claims)
		list.Packs = append(list.Packs, row)
	}
	return list, nil
}

// packUser is a run with the hashes of its packs.
type packUser struct {
	dir, id    string
	hashes     []string
	isFinished bool
}

func findPackUsers(claims []packClaim, runs string) (users []packUser) {
	absolute, _ := filepath.Abs(runs) // without a working directory, only the claims count
	parents := []string{absolute}
	for _, c := range claims {
		parents = append(parents, filepath.Dir(c.runDir))
	}
	slices.Sort(parents)

	for _, parent := range slices.Compact(parents) {
		for _, r := range run.List(parent) {
			s, err := run.Spec(r.Dir)
			users = append(users, packUser{
				dir: r.Dir, id: identifyRun(r.Dir), hashes: readPackHashes(r.Dir).list(), isFinished: err == nil && isFinished(r.Dir, s),
			})
		}
	}
	return users
}

func (p *DatasetPack) addRuns(users []packUser, claims []packClaim) {
	isOwnHash := func(hash string) bool { return strings.HasPrefix(hash, p.Name) }
	for _, u := range users {
		switch {
		case !slices.ContainsFunc(u.hashes, isOwnHash):
		case u.isFinished:
			p.Finished = append(p.Finished, u.dir)
		default:
			p.Unfinished = append(p.Unfinished, u.dir)
		}
	}

	for _, c := range claims {
		if c.shortHash != p.Name {
			continue
		}
		p.claims = append(p.claims, c.path)
		i := slices.IndexFunc(users, func(u packUser) bool {
			isRenamed := u.id == c.runID && slices.ContainsFunc(u.hashes, isOwnHash) // another run may reuse the inode
			return u.dir == c.runDir || isRenamed
		})
		switch {
		case i < 0 && c.canExamineRun():
			p.Missing = append(p.Missing, c.runDir)
		case i < 0:
			p.Unknown = append(p.Unknown, c.runDir)
		case len(users[i].hashes) == 0: // it is starting
			p.Unfinished = append(p.Unfinished, c.runDir)
		}
	}
}

// allPacks is the name that selects every pack that no unfinished run needs.
const allPacks = "all"

// SelectForRemoval moves the named packs to l.Removed. It rejects one that an existing unfinished run needs, or may need.
func (l *DatasetPacks) SelectForRemoval(names []string) error {
	for _, name := range names {
		isNamed := func(p DatasetPack) bool { return p.Name == name }
		if name != packs.Unused && name != allPacks && !slices.ContainsFunc(l.Packs, isNamed) {
			return data.Errorf("--remove %s: no such pack; `%s` lists them", name, shell.Command("mp data packs {}", l.Dir))
		}
	}

	kept := []DatasetPack{}
	for _, p := range l.Packs {
		isUnused := p.CanBeFreed() && slices.Contains(names, packs.Unused)
		isAmongAll := slices.Contains(names, allPacks) && !p.mayBeNeeded()
		isNamed := slices.Contains(names, p.Name) || isAmongAll
		switch {
		case !isUnused && !isNamed:
			kept = append(kept, p)
		case len(p.Unfinished) > 0:
			return data.Errorf("--remove %s: the unfinished run %s needs it; finish or remove that run first", p.Name, p.Unfinished[0])
		case len(p.Unknown) > 0:
			return data.Errorf("--remove %s: you cannot examine %s, which may need it; ask that run's owner to remove the pack", p.Name, p.Unknown[0])
		default:
			l.Removed = append(l.Removed, p)
		}
	}
	l.Packs = kept
	return nil
}

// Remove deletes the packs in l.Removed. Those that it must keep for lack of space return to l.Packs.
func (l *DatasetPacks) Remove(ctx context.Context) error {
	var paths []string
	for _, p := range l.Removed {
		paths = append(paths, p.Path)
	}
	err := pack.Remove(ctx, paths)
	if full, isFull := errors.AsType[*pack.NoSpaceError](err); isFull {
		l.keepForLackOfSpace(full.Paths)
	} else if err != nil {
		return err
	}

	for _, p := range l.Removed {
		for _, claim := range p.claims {
			os.Remove(claim)
		}
	}
	if len(l.Packs) == 0 && len(l.Removed) > 0 {
		for _, folder := range PackFolders(l.Dir) {
			clearCacheFolder(folder)
		}
	}
	return nil
}

func (l *DatasetPacks) keepForLackOfSpace(paths []string) {
	removed := []DatasetPack{}
	for _, p := range l.Removed {
		p.LacksSpace = slices.Contains(paths, p.Path)
		if p.LacksSpace {
			l.Packs = append(l.Packs, p)
		} else {
			removed = append(removed, p)
		}
	}
	l.Removed = removed
}
