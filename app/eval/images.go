package eval

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"mp/data"
	"mp/data/augment"
	"mp/data/container"
	"mp/data/layout"
	"mp/data/layout/miniplaces"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/internal/fspath"
	"mp/internal/quantity"
	"mp/ops/pixel"
	"mp/run/job"
)

// Image refers to an image file, or to a record of a pack if the files are missing.
type Image struct {
	Name          string
	Label         int   // -1: unknown
	ID            int32 // position in its split; seeds its random numbers
	layout.Source       // zero for a pack record

	pack   *pack.Pack
	record int
	facts  *imageFacts // set by Session.Read; may be nil
}

// DisplayName returns Name, followed by the file name that the image's container records, if any.
func (m Image) DisplayName() string { return JoinNames(m.Name, m.OriginalName()) }

// JoinNames appends an image's original file name, which may be empty, to its name or path.
func JoinNames(name, original string) string {
	if original == "" {
		return name
	}
	return name + " (" + original + ")"
}

// Read returns the image as preprocessed by each transform, in RGB bytes [S S 3]. It is safe for
// concurrent use.
func (m Image) Read(transforms ...augment.EvalTransform) ([][]byte, error) {
	var file []byte
	var err error
	if m.pack != nil {
		err = m.pack.Check([]int32{int32(m.record)})
		if err == nil && m.pack.HasWholeImages() {
			file = m.pack.ImageFile(m.record).Bytes
		}
	} else {
		file, err = m.Source.Read()
	}

	out := make([][]byte, len(transforms))
	for i := 0; i < len(transforms) && err == nil; i++ {
		if m.pack != nil && !m.pack.HasWholeImages() {
			out[i], err = transforms[i].Apply(m.pack.Record(m.record), m.pack.ImageSize(), m.ID)
		} else {
			out[i], err = transforms[i].Decode(file, m.ID)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", cmp.Or(m.Path, m.Name), err)
	}
	return out, nil
}

// decode returns the image before preprocessing. The caller must not modify its pixels.
func (m Image) decode(c pixel.Conversion) (pixel.Image, error) {
	if m.pack != nil && m.pack.HasWholeImages() {
		return c.Decode(m.pack.ImageFile(m.record).Bytes)
	}
	if m.pack != nil {
		return pixel.Image{Pix: m.pack.Record(m.record), W: m.pack.ImageSize(), H: m.pack.ImageSize()}, nil
	}
	file, err := m.Source.Read()
	if err != nil {
		return pixel.Image{}, err
	}
	return c.Decode(file)
}

// hashPixels returns the SHA-256 of a decoded image's size and pixels, which depends on
// neither the file format nor the network.
func hashPixels(original pixel.Image) []byte {
	h := sha256.New()
	fmt.Fprintf(h, "%dx%d\n", original.W, original.H)
	h.Write(original.Pix)
	return h.Sum(nil)
}

// sourceDataset is the dataset that a session's images come from.
type sourceDataset struct {
	dir            string
	root           *layout.Root // nil if there are only packs or unlabelled files
	packs          packSet
	classes        []string
	numbered       bool                           // the dataset defines the class indices
	isTrainingData bool                           // one of the networks was trained on this dataset
	recoveredErr   error                          // why root was recovered from a pack, which vouches only for the images that the run used
	records        map[string][]*pack.SplitRecord // by run directory

	folderNames miniplaces.FolderNames // set by adoptFolderNames
	isRenamed   bool                   // classes has the folderNames
}

// openImages lists the images and completes the networks' input specifications. It prefers files to
// packs, whose images may be resized, compressed or outdated. It rejects unlabelled images if
// labels are required.
func (s *Session) openImages(ctx context.Context, o Options) (err error) {
	if o.saved != nil {
		s.nameSavedClasses(o.saved)
		if len(o.Data) == 0 {
			return s.openAdversarialSet(o)
		}
	}
	if o.Labels == Unlabeled {
		if o.Data, err = unpackArchives(ctx, o.Data); err != nil {
			return err
		}
	}

	path := o.Data[0]
	info, err := os.Stat(path)
	if err != nil {
		return Invalid("%s not found: expected a folder of images, a pack or an image file", path)
	}

	singlePath := len(o.Data) == 1
	unlabeled := o.Labels == Unlabeled
	isImageFile := !info.IsDir() && naming.HasImageExtension(path)
	isOtherFile := !info.IsDir() && !isImageFile
	switch {
	case singlePath && unlabeled && container.Exists(path):
		err = s.openContainers(ctx, o)
	case singlePath && isOtherFile && (unlabeled || pack.IsPack(path)):
		err = s.openPack(o)
	case unlabeled || isImageFile:
		err = s.openFiles(ctx, o)
	default:
		err = s.openDataset(ctx, o)
	}

	s.splitLabels = hashLabels(s.Images)
	s.Total = len(s.Images)
	if err == nil && o.ImageList != "" {
		err = s.selectListed(o.ImageList)
	}
	if err == nil {
		s.completeOrientations(o)
		err = s.checkConversions()
	}
	if err == nil && o.Labels == RequireLabels {
		return requireLabels(s.Images, fmt.Sprintf("%s (split %s)", path, s.Split))
	}
	return err
}

// requireLabels returns an error if an image has no label. origin names the images.
func requireLabels(images []Image, origin string) error {
	var unlabeled []string
	for _, m := range images {
		if m.Label < 0 {
			unlabeled = append(unlabeled, m.Name)
		}
	}

	switch len(unlabeled) {
	case 0:
		return nil
	case len(images):
		return Invalid("the images in %s have no labels, so accuracy cannot be measured: use `mp predict` to classify them", origin)
	}
	return Invalid("%s has %s without a label among %d, such as %s: add the missing labels, or remove these images from the split",
		origin, quantity.Count(len(unlabeled), "image"), len(images), unlabeled[0])
}

// openPack lists the images of the pack file o.Data[0].
func (s *Session) openPack(o Options) error {
	p, err := pack.Open(o.Data[0])
	if err != nil {
		return err
	}
	s.addPack(p)
	s.adoptFolderNames(filepath.Dir(p.Path()))
	s.Split = string(p.Split())
	if o.Split != "" && o.Split != data.All && o.Split != p.Split() {
		return Invalid("--split %s: %s contains split %s: remove --split", o.Split, p.Path(), p.Split())
	}
	return s.completeInputs(o, p.DatasetInfo())
}

// addPack appends the images of p to the session and adopts its classes. Close releases p.
func (s *Session) addPack(p *pack.Pack) {
	s.dataset.packs.add(p)
	s.dataset.classes = s.SpellClasses(p.Classes())
	s.dataset.numbered = p.DatasetInfo().MiniPlaces
	for i := range p.Len() {
		s.Images = append(s.Images, Image{Name: p.Name(i), Label: p.Label(i), ID: int32(len(s.Images)), pack: p, record: i})
	}
}

// openContainers lists the test images of a dataset that is stored in container files, such as
// CIFAR batches or Parquet, or all images if it has no test split. It drops their labels.
func (s *Session) openContainers(ctx context.Context, o Options) error {
	s.dataset.dir = o.Data[0]
	root, entries, split, err := s.listContainerImages(ctx, o.Choices)
	if err != nil {
		return err
	}
	s.Split = string(split)
	s.Note(fmt.Sprintf("%s: using split %s", o.Data[0], s.Split))
	s.Images = imagesOf(root, entries)
	for i := range s.Images {
		s.Images[i].Label = -1
	}
	return s.completeInputs(o, s.sampleSizes(o, root, entries))
}

// listContainerImages lists the images for openContainers. It uses the dataset's splits, unless its labels cannot be read.
func (s *Session) listContainerImages(ctx context.Context, choices reading.Choices) (*layout.Root, []data.Entry, data.Split, error) {
	root, err := s.openWithJobChoices(ctx, job.Spec{}, choices)
	if err != nil {
		root, entries, split, imagesErr := layout.ListUnlabeled(ctx, s.dataset.dir, choices.ImageColumn)
		if len(entries) == 0 {
			return nil, nil, "", cmp.Or(imagesErr, err)
		}
		return root, entries, split, nil
	}

	if entries, err := root.Select(data.Test); err == nil {
		return root, entries, data.Test, nil
	}
	entries, err := root.Select(data.All)
	return root, entries, data.All, err
}

// noteSkipped reports the files that the dataset's layout excludes.
func (s *Session) noteSkipped(root *layout.Root) {
	for _, text := range root.Skipped() {
		s.Note("skipped " + text)
	}
}

// openDataset lists a split of a folder or archive. It falls back to packs if the image files are
// missing, and with PreferLabels to unlabelled files if the folder is not a dataset.
func (s *Session) openDataset(ctx context.Context, o Options) error {
	c := s.dataset
	c.dir = o.Data[0]
	split, listErr := s.chooseSplit(ctx, o.Split, o.Choices)
	if ctx.Err() != nil || errors.Is(listErr, reading.ErrLabels) {
		return cmp.Or(ctx.Err(), listErr)
	}

	s.Split = string(split)
	var entries []data.Entry
	if listErr == nil {
		entries, listErr = c.root.Select(split)
	}
	if listErr == nil && len(entries) == 0 {
		listErr = Invalid("%s has no labeled images", c.dir)
	}

	hasFile := func(i int) bool { return fspath.Exists(c.root.Source(entries[i].Name).File()) }
	lacksFiles := listErr == nil && !hasFile(0) && !hasFile(len(entries)-1)
	if listErr != nil || lacksFiles {
		if found, err := s.openPacks(ctx, o, split); found || err != nil {
			return err
		}
	}

	if listErr == nil {
		c.classes = c.root.Classes()
		c.numbered = c.root.HasExplicitClassIndices()
		s.Images = imagesOf(c.root, entries)
		if !o.IndexedLabels {
			s.adoptFolderNames(c.dir)
			s.completeIndices()
			s.dropAbsentClasses()
		} else if err := s.adoptOutputs(); err != nil {
			return err
		}
		s.noteSkipped(c.root)
		s.reportAssumedNames()
		return s.completeInputs(o, s.sampleSizes(o, c.root, entries))
	}

	if c.root != nil || o.Labels != PreferLabels {
		return listErr
	}
	var err error
	if o.Data, err = unpackArchives(ctx, o.Data); err != nil {
		return err
	}
	if info, err := os.Stat(o.Data[0]); err == nil && info.IsDir() {
		err := s.openFiles(ctx, o)
		if len(s.Images) > 0 {
			return err
		}
	}
	return listErr
}

func imagesOf(root *layout.Root, entries []data.Entry) []Image {
	images := make([]Image, len(entries))
	for i, e := range entries {
		images[i] = Image{Name: e.Name, Label: int(e.Label), ID: int32(i), Source: root.Source(e.Name)}
	}
	return images
}

// openPacks lists a split from the dataset's packs, and reports whether it found any. It also
// completes the networks' input specifications.
func (s *Session) openPacks(ctx context.Context, o Options, split data.Split) (found bool, err error) {
	packs := pack.Packs{Folders: s.PackFolders(s.dataset.dir)}
	splits := []data.Split{split}
	if split == data.All {
		splits = []data.Split{data.Train, data.Val, data.Test}
	}

	for _, packSplit := range splits {
		if !slices.ContainsFunc(packs.Folders, func(folder string) bool { return len(pack.List(folder, packSplit)) > 0 }) {
			continue
		}
		d, err := packs.DatasetInfo(packSplit)
		if err == nil && !found {
			err = s.completeInputs(o, d)
		}
		if err != nil {
			return false, err
		}

		in := s.Networks[0].Transform.Input
		in.Orientation = cmp.Or(s.Networks[0].findOrientation(), packs.ChooseOrientation(packSplit, true))
		packs.MaxInputSize = in.ShortSide()
		p, err := packs.OpenForEval(ctx, packSplit, in)
		if err != nil {
			return false, err
		}
		s.addPack(p)
		s.Note(fmt.Sprintf("the image files are missing: using %s, whose images are stored at %d px", p.Path(), p.ImageSize()))
		found = true
	}

	if found {
		s.adoptFolderNames(s.dataset.dir)
	}
	if split == data.All {
		s.Images = slices.DeleteFunc(s.Images, func(m Image) bool { return m.Label < 0 })
		slices.SortStableFunc(s.Images, func(a, b Image) int { return cmp.Compare(a.Label, b.Label) })
	}
	return found, nil
}

// TrainingImages returns the training split of the session's dataset, or nil if the dataset has no
// images other than the session's.
func (s *Session) TrainingImages() []Image {
	c := s.dataset
	if c.root != nil {
		entries, err := c.root.Entries(data.Train)
		hasOtherImages := s.Split != string(data.All) || c.root.HasValidation()
		if err == nil && hasOtherImages {
			return c.relabel(imagesOf(c.root, entries))
		}
	}
	p := c.packs.openTrainingPack(c.dir)
	if p == nil || s.Split == string(data.All) {
		return nil
	}
	other := Session{dataset: c}
	other.addPack(p)
	return other.Images
}

// sampleEvenly keeps n evenly spaced images; 0 keeps all.
func (s *Session) sampleEvenly(n int) {
	if n == 0 || n >= len(s.Images) {
		return
	}
	kept := make([]Image, n)
	for i := range kept {
		kept[i] = s.Images[i*len(s.Images)/n]
	}
	s.Images = kept
}

// Limit keeps the first n images, or n evenly spaced ones if the images are sorted by class; 0
// keeps all.
func (s *Session) Limit(n int) {
	if n == 0 || n >= len(s.Images) {
		return
	}
	byLabel := func(a, b Image) int { return cmp.Compare(a.Label, b.Label) }
	if slices.IsSortedFunc(s.Images, byLabel) && s.Images[0].Label < s.Images[len(s.Images)-1].Label {
		s.sampleEvenly(n)
		return
	}
	s.Images = s.Images[:n]
}

// firstJob returns the job of the first network that has one.
func (s *Session) firstJob() job.Spec {
	for _, n := range s.Networks {
		if spec, ok := n.Job(); ok {
			return spec
		}
	}
	return job.Spec{}
}
