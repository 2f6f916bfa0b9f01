package launch

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/sys/unix"

	"mp/data/pack"
	"mp/internal/atomicfile"
	"mp/internal/bounded"
	"mp/internal/owned"
	"mp/internal/perm"
)

// datasetFile is the file in a pack folder of the user's cache that has the dataset's absolute path.
const datasetFile = ".mp-dataset"

// cacheFolderName matches the folders that PackFolders names in the cache.
var cacheFolderName = regexp.MustCompile(`^(.+)-[0-9a-f]{8}$`)

// FindCachedDataset returns the absolute path that the dataset had whose packs are in a folder of the user's
// cache. If an earlier release made the folder, it returns only the base name, and isPath is false.
func FindCachedDataset(folder string) (dataset string, isPath bool) {
	if path, err := bounded.ReadFile(filepath.Join(folder, datasetFile), unix.PathMax); err == nil {
		return string(path), true
	}
	return cacheFolderName.ReplaceAllString(filepath.Base(folder), "$1"), false
}

// RecordCachedDataset labels the dataset's folder in the user's cache, if that exists. It reports
// whether path is in that folder.
func RecordCachedDataset(dir, path string) (isInCache bool) {
	folders := PackFolders(dir)
	if len(folders) < 2 {
		return false
	}
	cache := folders[1]
	if _, isRecorded := FindCachedDataset(cache); !isRecorded {
		absolute, _ := filepath.Abs(dir)                                                     // PackFolders has done the same
		_ = atomicfile.Write(filepath.Join(cache, datasetFile), []byte(absolute), perm.File) // most datasets have no such folder
	}
	return strings.HasPrefix(path, cache)
}

// MarkPacksUsed keeps the packs of the dataset dir for a run, whatever replaces them.
func MarkPacksUsed(dir string, packs ...*pack.Pack) error {
	folders := PackFolders(dir)
	defer RecordCachedDataset(dir, "")
	for _, p := range packs {
		if err := p.MarkUsed(folders[len(folders)-1]); err != nil {
			return err
		}
	}
	return nil
}

// markPacksUsed is the last stage of Prepare.
func (b *builder) markPacksUsed(context.Context) error {
	isClusterDryRun := b.Request.Cluster != nil && b.Request.Cluster.DryRun
	if b.isDryRun() || isClusterDryRun {
		return nil
	}
	return MarkPacksUsed(b.Spec.Data, b.Data.Packs()...)
}

// clearCacheFolder deletes what remains of a folder in the user's cache once its packs are gone.
func clearCacheFolder(folder string) {
	cache, _ := os.UserCacheDir() // without one, no folder matches
	absolute, _ := filepath.Abs(folder)
	if filepath.Dir(absolute) != filepath.Join(cache, "mp") {
		return
	}
	const derived = `\.mp-(dataset|content-\w+|index\..*|claim\..*)|[0-9a-f]+\.stamp`
	remains := owned.Match(derived, `\.mp-index/.*`, `\.mp-extra/`+derived, `\.mp-extra/pool-[0-9a-f]+/`+derived)
	_ = remains.Remove(folder) // they are small
}
