package layouts

import (
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/imagenet"
	"mp/data/layout"
	"mp/data/layout/reading"
)

const (
	imagesOfPart = 24
	kaggleFolder = "ILSVRC/Data/CLS-LOC/"
	kaggleLabels = "LOC_val_solution.csv"
	valArchive   = "ILSVRC2012_img_val.tar"
	devkit       = "ILSVRC2012_devkit_t12.tar.gz"
	groundTruth  = "ILSVRC2012_devkit_t12/data/ILSVRC2012_validation_ground_truth.txt"
)

type fileSet = map[string][]byte

// wordNetIDOf returns the class of image i of either split.
func wordNetIDOf(i int) string { return imagenet.FindDevkitLabel(devkitLabelOf(i)) }

func devkitLabelOf(i int) string { return []string{"1", "2", "1000"}[i%3] }

// formatPhoto returns the content of an image, which states the truth.
func formatPhoto(split data.Split, id string) []byte { return fmt.Append(nil, split, " ", id) }

func moveInto(folder string, files fileSet) fileSet {
	moved := fileSet{}
	for name, content := range files {
		moved[path.Join(folder, name)] = content
	}
	return moved
}

func mergeFiles(sets ...fileSet) fileSet {
	merged := fileSet{}
	for _, files := range sets {
		maps.Copy(merged, files)
	}
	return merged
}

// buildParts returns a split of ImageNet in each of its forms.
func buildParts(t *testing.T, split data.Split) map[string]fileSet {
	flat, folders, shard := fileSet{}, fileSet{}, fileSet{}
	byClass := map[string]fileSet{}
	var rows []*sample
	var truth []byte
	solution := []byte("ImageId,PredictionString\n")
	for i := range imagesOfPart {
		id := wordNetIDOf(i)
		stem := fmt.Sprintf("ILSVRC2012_val_%08d", i+1)
		if split == data.Train {
			stem = fmt.Sprint(id, "_", i)
		}
		photo := formatPhoto(split, id)
		flat[stem+".JPEG"] = photo
		folders[id+"/"+stem+".JPEG"] = photo
		byClass[id] = mergeFiles(byClass[id], fileSet{stem + ".JPEG": photo})
		shard[stem+".jpg"] = photo
		shard[stem+".cls"] = []byte(strconv.Itoa(imagenet.Find(id)))
		rows = append(rows, &sample{id: i})
		truth = fmt.Appendln(truth, devkitLabelOf(i))
		solution = fmt.Appendf(solution, "%s,%s %d 2 90 80 \n", stem, id, i)
	}

	names, _ := json.Marshal(imagenet.Names())
	table := parquetFile([]column{
		{"image", func(s *sample) any { return formatPhoto(split, wordNetIDOf(s.id)) }},
		{"label", func(s *sample) any { return imagenet.Find(wordNetIDOf(s.id)) }},
	}, rows, fmt.Sprintf(`{"info": {"features": {"label": {"names": %s}}}}`, names))
	word := string(split)
	parts := map[string]fileSet{
		"missing":       nil,
		"class folders": moveInto(word, folders),
		"WebDataset":    {word + "-0003.tar": tarFiles(shard)},
		"Parquet":       {"data/" + word + "-00003-of-00014.parquet": table},
	}

	if split == data.Train {
		classTars := fileSet{}
		for id, files := range byClass {
			classTars[id+".tar"] = tarFiles(files)
		}
		parts["archive"] = fileSet{"ILSVRC2012_img_train.tar": tarFiles(classTars)}
		parts["unpacked"] = moveInto("train", classTars)
		parts["unpacked in place"] = mergeFiles(parts["archive"], classTars)
		parts["Kaggle"] = moveInto(kaggleFolder+word, folders)
		return parts
	}

	parts["archive"] = fileSet{valArchive: tarFiles(flat), devkit: datatest.Gzip(t, tarFiles(fileSet{groundTruth: truth}))}
	parts["archive with Kaggle's labels"] = fileSet{valArchive: tarFiles(flat), kaggleLabels: solution}
	parts["unpacked"] = mergeFiles(moveInto("ILSVRC2012_img_val", flat), fileSet{groundTruth: truth})
	parts["unpacked in place"] = mergeFiles(parts["archive"], flat)
	parts["torchvision"] = mergeFiles(parts["archive"], parts["class folders"])
	parts["Kaggle"] = mergeFiles(moveInto(kaggleFolder+word, flat), fileSet{kaggleLabels: solution})
	return parts
}

func writeParts(t *testing.T, parts ...fileSet) string {
	dir := scratchDir(t)
	for name, content := range mergeFiles(parts...) {
		datatest.WriteFile(t, dir, name, content)
	}
	return dir
}

// openReadOnly fails if an archive would have to be unpacked.
func openReadOnly(t *testing.T, dir string, o reading.Options) *layout.Root {
	t.Helper()
	o.ReadOnly = true
	o.ValSplit = reading.None
	root, err := layout.Open(t.Context(), dir, o)
	if err != nil {
		t.Fatal(err)
	}
	return root
}

func wantPart(t *testing.T, root *layout.Root, split data.Split, images int) {
	t.Helper()
	entries, err := root.Entries(split)
	if len(entries) != images {
		t.Fatalf("got %d %s images, %v; want %d", len(entries), split, err, images)
	}

	ids := imagenet.IDs()
	indices := root.ImageNetIndices()
	for _, e := range entries {
		want := formatPhoto(split, ids[indices[e.Label]])
		if got, err := root.Source(e.Name).Read(); !slices.Equal(got, want) {
			t.Fatalf("%s: got %q, %v; want %q", e.Name, got, err, want)
		}
	}
}

func TestImageNetOpensInEveryPairOfForms(t *testing.T) {
	vals := buildParts(t, data.Val)
	for trainForm, train := range buildParts(t, data.Train) {
		for valForm, val := range vals {
			if train == nil && val == nil {
				continue
			}
			t.Run(trainForm+" and "+valForm, func(t *testing.T) {
				dir := writeParts(t, train, val)
				root := openReadOnly(t, dir, reading.Options{})
				datatest.WriteFile(t, dir, "dataset.yaml", []byte(root.Description()))
				recorded := reading.Options{IsRecorded: true}

				for _, root := range []*layout.Root{root, openReadOnly(t, dir, recorded)} {
					if train != nil {
						wantPart(t, root, data.Train, imagesOfPart)
					}
					if val != nil {
						wantPart(t, root, data.Val, imagesOfPart)
					}
				}
			})
		}
	}
}

func TestImageNetPartsOpenByTheirOwnPaths(t *testing.T) {
	vals := buildParts(t, data.Val)
	trains := buildParts(t, data.Train)
	for name, form := range map[string]string{
		"ILSVRC": "Kaggle", kaggleFolder + "val": "Kaggle", "ILSVRC2012_img_val": "unpacked", valArchive: "torchvision",
	} {
		t.Run(name, func(t *testing.T) {
			part := filepath.Join(writeParts(t, vals[form]), name)
			wantPart(t, openReadOnly(t, part, reading.Options{}), data.Val, imagesOfPart)

			asValData := reading.Options{Choices: reading.Choices{ValData: part}}
			wantPart(t, openReadOnly(t, writeParts(t, trains["class folders"]), asValData), data.Val, imagesOfPart)
		})
	}
	t.Run("one class", func(t *testing.T) {
		part := filepath.Join(writeParts(t, trains["unpacked"]), "train", wordNetIDOf(0)+".tar")
		wantPart(t, openReadOnly(t, part, reading.Options{IsModelClass: imagenet.IsID}), data.Train, imagesOfPart/3)

		_, err := layout.Open(t.Context(), part, reading.Options{})
		datatest.WantError(t, err, "training needs at least two")
	})
}

func TestMissingImageNetPartsAreNamed(t *testing.T) {
	vals := buildParts(t, data.Val)
	for trainForm, train := range buildParts(t, data.Train) {
		for valForm, missing := range map[string]string{"archive": devkit, "unpacked": groundTruth, "Kaggle": kaggleLabels} {
			t.Run(trainForm+" and "+valForm, func(t *testing.T) {
				files := mergeFiles(train, vals[valForm])
				delete(files, missing)
				dir := writeParts(t, files)

				root, err := layout.Open(t.Context(), dir, reading.Options{})
				message := fmt.Sprint(err)
				if err == nil {
					message = fmt.Sprint(root.Skipped())
				}
				if !strings.Contains(message, devkit) {
					t.Errorf("got %q, want it to name %s", message, devkit)
				}
				if unpacked, _ := filepath.Glob(dir + "/*.unpacked"); unpacked != nil {
					t.Errorf("unpacked %q", unpacked)
				}
			})
		}
	}
	t.Run("images", func(t *testing.T) {
		_, err := layout.Open(t.Context(), writeParts(t, fileSet{devkit: vals["archive"][devkit]}), reading.Options{ReadOnly: true})
		datatest.WantError(t, err, valArchive)
	})
}
