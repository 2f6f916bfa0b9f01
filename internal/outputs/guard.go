package outputs

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"mp/internal/badinput"
)

type inputsKey struct{}

// WithInputs returns a context for a command that reads these files and dataset folders.
func WithInputs(ctx context.Context, paths []string) context.Context {
	return context.WithValue(ctx, inputsKey{}, paths)
}

// Check returns a badinput error if writing a file of this kind to path would destroy an input of the command, a file of
// another kind, or corrected labels. option is what the user must change, such as "--out". Commands call it before their work.
func Check(ctx context.Context, option, path string, kind Kind) error {
	info, err := os.Stat(path)
	hasData := err == nil && info.Mode().IsRegular() && info.Size() > 0
	if !hasData || IsStream(path) {
		_ = os.Remove(locateChecksum(path)) // it is of a deleted file, if it exists
		return nil
	}

	if input := findInput(ctx, path, kind); input != "" {
		relation := "is read by this command, as " + input
		if input == path {
			relation = "is an input of this command"
		}
		return badinput.New(fmt.Sprintf("%s %s, and would be overwritten: choose another %s", path, relation, option))
	}
	if unix.Access(path, unix.R_OK) != nil {
		return badinput.New(fmt.Sprintf("%s would be overwritten, but you may not read it: choose another %s, or delete that file first", path, option))
	}
	if !kind.Describes(path) {
		return badinput.New(fmt.Sprintf("%s is not %s, and would be overwritten: choose another %s, or delete that file first",
			path, kind.Name, option))
	}
	if hasEdits(ctx, path) {
		return badinput.New(fmt.Sprintf("%s has changed since mp wrote it, and the changes would be lost: choose another %s, or delete that file first",
			path, option))
	}
	return nil
}

// MaxDatasetDepth is how far below a dataset's top a class folder may be, as in train/CLASS.
const MaxDatasetDepth = 2

// findInput describes the input that path is, or is part of. It returns "" if there is none.
func findInput(ctx context.Context, path string, kind Kind) string {
	inputs, _ := ctx.Value(inputsKey{}).([]string)
	find := func(path string) int {
		info, err := os.Stat(path)
		return slices.IndexFunc(inputs, func(input string) bool {
			other, otherErr := os.Stat(input)
			return err == nil && otherErr == nil && os.SameFile(info, other)
		})
	}
	if i := find(path); i >= 0 {
		return inputs[i]
	}

	entry := Follow(path)
	for range MaxDatasetDepth + 1 {
		if isRecorded(entry) { // datasets skip it
			return ""
		}
		entry = filepath.Dir(entry)
		if i := find(entry); i >= 0 && testContent(path, kind.MayBeData) {
			return "part of " + inputs[i]
		}
	}
	return ""
}

// Parts are the files of an output directory, by their paths in it.
type Parts map[string]Kind

// Add adds the parts of a subfolder.
func (p Parts) Add(folder string, parts Parts) {
	for name, kind := range parts {
		p[filepath.Join(folder, name)] = kind
	}
}

// Check applies the function Check to each part in dir. It does nothing if dir is "".
func (p Parts) Check(ctx context.Context, option, dir string) error {
	if dir == "" {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(p)) {
		if err := Check(ctx, option, filepath.Join(dir, name), p[name]); err != nil {
			return err
		}
	}
	return nil
}

// RemoveStale deletes from dir the parts of an earlier output that p lacks, and the subfolders that this empties. It
// keeps links, inputs of the command, edited files, and files of another kind. It does nothing if dir is "".
func (p Parts) RemoveStale(ctx context.Context, dir string, earlier Parts) error {
	if dir == "" {
		return nil
	}
	var stale []string // complete before the first removal, because a kind may depend on another part
	for name, kind := range earlier {
		if _, isCurrent := p[name]; isCurrent || !filepath.IsLocal(name) {
			continue
		}
		path := filepath.Join(dir, name)
		isLinked := Follow(path) != filepath.Join(Follow(dir), name)
		isOwn := !isLinked && kind.Describes(path) && !testContent(path, kind.IsEdited)
		if isOwn && findInput(ctx, path, kind) == "" {
			stale = append(stale, name)
		}
	}

	for _, name := range stale {
		if err := os.Remove(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("remove a part of the earlier output: %w", err)
		}
		folder := filepath.Dir(name)
		for folder != "." && removeIfEmpty(filepath.Join(dir, folder)) {
			folder = filepath.Dir(folder)
		}
	}
	return nil
}

// removeIfEmpty removes a folder that has nothing but its ListFile, and reports whether it did.
func removeIfEmpty(dir string) bool {
	if entries, _ := os.ReadDir(dir); len(entries) == 1 {
		_ = os.Remove(filepath.Join(dir, ListFile)) // the entry may be another file
	}
	return syscall.Rmdir(dir) == nil
}
