package container

import (
	"fmt"
	"io"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"mp/data/archive"
	"mp/data/imagenet"
	"mp/internal/badinput"
	"mp/internal/fspath"
	"mp/internal/textfile"
)

// The files with the labels of ImageNet's validation images.
const (
	DevkitArchive = "ILSVRC2012_devkit_t12.tar.gz"
	KaggleLabels  = "LOC_val_solution.csv"
	devkitLabels  = "ILSVRC2012_devkit_t12/data/ILSVRC2012_validation_ground_truth.txt"

	maxLabelFileBytes = 16 << 20
)

// ErrNoImageNetLabels is the error for validation images for which FindImageNetLabels finds nothing.
var ErrNoImageNetLabels = badinput.New("the labels of ImageNet's validation images are missing: put the development kit, " +
	DevkitArchive + ", or Kaggle's " + KaggleLabels + " next to their archive or folder (see `mp help imagenet`)")

var kaggleRow = regexp.MustCompile(`(ILSVRC2012_val_\d{8})["\t ,;]+(n\d{8})\b`)

// ImageNetLabels are the classes of ImageNet's validation images.
type ImageNetLabels struct {
	Source string            // the base name of their file
	byStem map[string]string // WordNet IDs
}

// FindImageNetLabels returns the file with the labels of the validation images or archive in dir,
// relative to dir, or "". It may be in the parent folder, or above folders such as ILSVRC/Data/CLS-LOC.
func FindImageNetLabels(dir string) string {
	names := []string{
		DevkitArchive, strings.TrimSuffix(DevkitArchive, ".gz"), devkitLabels,
		path.Join(DevkitArchive+archive.UnpackedSuffix, devkitLabels), KaggleLabels,
	}
	for level := range maxDepth {
		up := strings.Repeat("../", level)
		for _, name := range names {
			if fspath.Exists(filepath.Join(dir, up, name)) {
				return up + name
			}
		}

		folder, _ := filepath.Abs(filepath.Join(dir, up))
		if level > 0 && !partFolder.MatchString(filepath.Base(folder)) {
			break
		}
	}
	return ""
}

// ReadImageNetLabels reads the file that FindImageNetLabels finds.
func ReadImageNetLabels(dir string) (ImageNetLabels, error) {
	return (&Dataset{Dir: dir}).readImageNetLabels(".")
}

func (d *Dataset) readImageNetLabels(subdir string) (ImageNetLabels, error) {
	name := FindImageNetLabels(filepath.Join(d.Dir, subdir))
	if name == "" {
		return ImageNetLabels{}, ErrNoImageNetLabels
	}

	var text string
	content, err := d.readLabelFile(path.Join(subdir, name))
	if err == nil {
		text, err = textfile.Decode(content)
	}
	if err != nil {
		return ImageNetLabels{}, fmt.Errorf("read %s: %w", name, err)
	}

	byStem := map[string]string{}
	if path.Base(name) == KaggleLabels {
		for _, row := range kaggleRow.FindAllStringSubmatch(text, -1) {
			byStem[row[1]] = row[2]
		}
		return ImageNetLabels{Source: KaggleLabels, byStem: byStem}, nil
	}
	for i, label := range strings.Fields(text) {
		byStem[fmt.Sprintf("ILSVRC2012_val_%08d", i+1)] = imagenet.FindDevkitLabel(label)
	}
	return ImageNetLabels{Source: path.Base(devkitLabels), byStem: byStem}, nil
}

// readLabelFile returns the content of a file or, if that is the development kit, of its labels.
func (d *Dataset) readLabelFile(name string) (content []byte, err error) {
	if !tarFile.MatchString(name) {
		return d.readFile(name, maxLabelFileBytes)
	}

	f, size, err := d.open(name)
	if err != nil {
		return nil, err
	}
	err = forEachMember(f, size, func(m tarMember) (err error) {
		if m.name != devkitLabels {
			return nil
		}
		if m.size > maxLabelFileBytes {
			return fmt.Errorf("%s exceeds the limit of %d MiB", m.name, maxLabelFileBytes>>20)
		}
		content, err = io.ReadAll(m)
		return markCorrupt(err)
	})
	return content, err
}

// FindClass returns the WordNet ID of the validation image with this file name.
func (l ImageNetLabels) FindClass(name string) (string, error) {
	class := l.byStem[strings.TrimSuffix(name, path.Ext(name))]
	if class == "" {
		return "", fmt.Errorf("%s has no label for %s; download both again", l.Source, name)
	}
	return class, nil
}
