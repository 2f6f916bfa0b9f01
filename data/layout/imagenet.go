package layout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"mp/data"
	"mp/data/archive"
	"mp/data/container"
	"mp/data/imagenet"
	"mp/data/layout/detect"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
)

// This file decides how the parts of ImageNet are opened. They are separate downloads, so any may be
// missing, unpacked or from another source than the others.

// imageNetParts are the parts at a path.
type imageNetParts struct {
	path       string
	train, val container.Part // zero if they are missing
	copies     []container.Part
}

// labeledValImage matches a row of a table that has something besides the name of a validation image.
var labeledValImage = regexp.MustCompile(`ILSVRC2012_val_\d{8}\S*?[\t ,;|:]+\S|\S[\t ,;|]+\S*ILSVRC2012_val_\d{8}`)

// findImageNetParts returns nil unless the role of everything that may be a part is clear.
func findImageNetParts(path string) *imageNetParts {
	all := container.FindImageNetParts(path)
	found := slices.DeleteFunc(slices.Clone(all), func(p container.Part) bool { return isUnrelated(p, all) })
	if len(found) == 0 || hasDescription(path) {
		return nil
	}

	parts := &imageNetParts{path: filepath.Clean(path)}
	slices.SortStableFunc(found, func(a, b container.Part) int { return cmp.Compare(a.Form, b.Form) })
	for _, p := range found {
		chosen := &parts.train
		if p.Split == data.Val {
			chosen = &parts.val
		}
		isUnclear := p.Split == "" || p.Form == 0 || p.Form == chosen.Form
		switch {
		case isUnclear:
			return nil
		case chosen.Form == 0:
			*chosen = p
		default:
			parts.copies = append(parts.copies, p)
		}
	}

	if parts.val.NeedsLabels() && slices.ContainsFunc([]string{path, parts.val.Dir}, hasOwnValLabels) {
		return nil
	}
	return parts
}

// isUnrelated reports whether p has an unknown form, and is not the only copy of a split among all.
func isUnrelated(p container.Part, all []container.Part) bool {
	if p.Form != 0 {
		return false
	}
	if p.Split == "" {
		stem, _ := archive.CutSuffix(p.Files[0])
		return !imagenet.IsID(stem) // a class of ImageNet-21k
	}
	return slices.ContainsFunc(all, func(other container.Part) bool { return other.Form != 0 && other.Split == p.Split })
}

// hasDescription reports whether dir has a dataset.yaml with more than comments.
func hasDescription(dir string) bool {
	d, common, err := reading.ReadDescription(filepath.Join(dir, naming.DescriptionFile))
	return err != nil || len(d.Splits)+len(d.Classes)+len(d.Filter)+len(d.Ignore) > 0 || !reflect.ValueOf(common).IsZero()
}

// hasOwnValLabels reports whether dir has a table such as Caffe's val.txt, which the general rules read.
func hasOwnValLabels(dir string) bool {
	files, _ := os.ReadDir(dir) // it may be an archive
	return slices.ContainsFunc(files, func(f os.DirEntry) bool {
		isKaggles := strings.HasPrefix(f.Name(), "LOC_")
		if isKaggles || naming.KindOf(f.Name()) != naming.TextFile || !tables.HasStandardName(f.Name()) {
			return false
		}
		text, _ := filetree.ReadText(filepath.Join(dir, f.Name()), tables.MaxTable)
		return labeledValImage.MatchString(text)
	})
}

// isBareImageNetValidation reports whether path has only ImageNet's validation images, without class folders.
func isBareImageNetValidation(path string) bool {
	parts := findImageNetParts(path)
	return parts != nil && parts.train.Form == 0 && parts.val.NeedsLabels()
}

// open opens the parts, by the general rules if these suffice or if a flag refers to them.
func (p *imageNetParts) open(ctx context.Context, o reading.Options) (*Root, error) {
	lacksLabels := p.val.NeedsLabels() && container.FindImageNetLabels(p.val.Dir) == ""
	switch {
	case lacksLabels && o.Labels == "" && o.ValData == "":
		return p.openWithoutLabels(ctx, o)
	case o.Choices != reading.Choices{} || o.Description != "" || p.haveOneLayout():
		return openByRules(ctx, p.path, o)
	}

	root, err := p.openSeparately(ctx, o)
	areOnlyShards := p.train.IsSharded() && p.val.IsSharded()
	isOtherDataset := errors.Is(err, errOtherClasses) || err != nil && areOnlyShards
	if _, isQuestion := errors.AsType[*reading.AmbiguityError](err); isQuestion || isOtherDataset {
		return openByRules(ctx, p.path, o)
	}
	return root, err
}

// haveOneLayout reports whether the general rules find the chosen parts.
func (p *imageNetParts) haveOneLayout() bool {
	const kaggleFolder = "/ILSVRC/Data/CLS-LOC/"
	top, hasKaggleVal := strings.CutSuffix("/"+filetree.RelativePath(p.path, p.val.Dir), kaggleFolder+"val")
	hasKaggleTrain := strings.HasSuffix("/"+filetree.RelativePath(p.path, p.train.Dir), kaggleFolder+"train")

	hasBoth := p.train.Form != 0 && p.val.Form != 0
	if hasBoth && hasKaggleTrain != hasKaggleVal {
		return false
	}

	if hasKaggleVal && p.val.Form == container.FlatFolder {
		return filetree.IsFile(filepath.Join(p.path, top, container.KaggleLabels))
	}

	form := cmp.Or(p.train.Form, p.val.Form)
	switch {
	case form != cmp.Or(p.val.Form, form), form == container.ClassArchives, form == container.FlatFolder:
		return false
	case form == container.ClassFolders:
		return !slices.ContainsFunc(p.copies, func(c container.Part) bool { return c.Form == container.FlatFolder })
	}
	return p.copies == nil
}

// openWithoutLabels unpacks nothing, and names the missing labels of the validation images.
func (p *imageNetParts) openWithoutLabels(ctx context.Context, o reading.Options) (*Root, error) {
	o.ReadOnly = o.ReadOnly || p.val.Form == container.OfficialArchive
	root, err := openByRules(ctx, p.path, o)
	if err == nil {
		if p.train.Form != 0 && !root.HasValidation() {
			root.summary.AddSkipped("the validation split, because %v", container.ErrNoImageNetLabels)
		}
		return root, nil
	}

	_, isUnlabeled := errors.AsType[detect.UnlabeledError](err)
	if question, ok := errors.AsType[*reading.AmbiguityError](err); ok && !isUnlabeled {
		question.Reason = fmt.Sprintf("%v; without them, %s", container.ErrNoImageNetLabels, question.Reason)
		return nil, err
	}

	missing := data.Errorf("open dataset %s: %w", plain.Escape(p.path), container.ErrNoImageNetLabels)
	if errors.Is(err, reading.ErrLabels) {
		missing = reading.LabelsError{Err: missing}
	}
	return nil, cmp.Or(ctx.Err(), missing)
}

// checkIsNotDevkit returns an error if the only archive of a dataset is ImageNet's development kit.
func checkIsNotDevkit(file string) error {
	if filepath.Base(file) != container.DevkitArchive {
		return nil
	}
	return data.Errorf("open dataset %s: it has only labels; put ILSVRC2012_img_val.tar next to it, and specify their folder", plain.Escape(file))
}
