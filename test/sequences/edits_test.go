package sequences

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"

	"mp/internal/glob"
)

// editedFolder is a dataset of class folders.
type editedFolder struct {
	dir string
	r   *rand.Rand
}

var editedClasses = []string{"apple", "pear", "plum"}

// folderEdits are the changes that a user makes. Each gets the path of a random image.
var folderEdits = []struct {
	name  string
	apply func(f editedFolder, image string) error
}{
	{"add an image next to", func(f editedFolder, image string) error { return f.writeImage(f.drawPath(filepath.Dir(image))) }},
	{"delete", func(_ editedFolder, image string) error { return os.Remove(image) }},
	{"overwrite", editedFolder.writeImage},
	{"overwrite with the same size and time", editedFolder.overwriteKeepingTime},
	{"rename", func(f editedFolder, image string) error { return os.Rename(image, f.drawPath(filepath.Dir(image))) }},
	{"relabel", editedFolder.relabel},
	{"add a larger image next to", func(f editedFolder, image string) error { return f.writeSized(f.drawPath(filepath.Dir(image)), 24) }},
}

func (f editedFolder) create() (err error) {
	const perClass = 5
	for _, class := range editedClasses {
		for range perClass {
			err = errors.Join(err, f.writeImage(f.drawPath(filepath.Join(f.dir, class))))
		}
	}
	return err
}

func (f editedFolder) drawPath(folder string) string {
	return filepath.Join(folder, fmt.Sprintf("%010d.ppm", f.r.Uint32()))
}

// drawImage returns an image of the largest class, so that no edit empties one.
func (f editedFolder) drawImage() string {
	var largest []string
	for _, class := range editedClasses {
		if paths, _ := glob.In(filepath.Join(f.dir, class), "*.ppm"); len(paths) > len(largest) {
			largest = paths
		}
	}
	return largest[f.r.IntN(len(largest))]
}

func (f editedFolder) hashImages() (checksums, error) {
	files, err := hashFiles(f.dir)
	maps.DeleteFunc(files, func(name string, _ [sha256.Size]byte) bool { return filepath.Ext(name) != ".ppm" })
	return files, err
}

func (f editedFolder) writeImage(path string) error { return f.writeSized(path, 16) }

func (f editedFolder) writeSized(path string, size int) error {
	file := fmt.Appendf(nil, "P6 %d %[1]d 255\n", size)
	for range size * size * 3 {
		file = append(file, byte(f.r.Uint32()))
	}
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, file, 0o644))
}

func (f editedFolder) overwriteKeepingTime(image string) error {
	info, err := os.Stat(image)
	if err != nil {
		return err
	}
	return errors.Join(f.writeImage(image), os.Chtimes(image, info.ModTime(), info.ModTime()))
}

func (f editedFolder) relabel(image string) error {
	folder := filepath.Join(f.dir, editedClasses[0])
	if folder == filepath.Dir(image) {
		folder = filepath.Join(f.dir, editedClasses[1])
	}
	return os.Rename(image, filepath.Join(folder, filepath.Base(image)))
}
