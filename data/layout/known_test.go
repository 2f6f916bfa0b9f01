package layout

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
)

// miniature is a small dataset and its correct reading.
type miniature struct {
	choices Choices
	files   map[string]string
	want    map[string]string // "split label" by image; the split "any" is train or held out, and "" is not used
}

// image adds a file with its split and label. A labelled test split without a validation split is val.
func (m *miniature) image(split, label, format string, args ...any) {
	name := fmt.Sprintf(format, args...)
	if m.files[name] = ""; split != "" {
		m.want[name] = split + " " + label
	}
}

// row appends a line to a file, which starts with header.
func (m *miniature) row(file, header, format string, args ...any) {
	if m.files[file] == "" && header != "" {
		m.files[file] = header + "\n"
	}
	m.files[file] += fmt.Sprintf(format, args...) + "\n"
}

// sample is one image of a miniature: its number from 1, its class, and its split among two or three.
type sample struct {
	i, c         int
	class        string
	two, three   string // train or val; train, val or test
	trainOrTest  string // the official name of two
	cat, dog, ox int    // one-hot
}

func build(t testing.TB, add func(m *miniature, s sample)) (*miniature, string) {
	m := &miniature{files: map[string]string{}, want: map[string]string{}}
	for i := 1; i <= 36; i++ {
		s := sample{i: i, c: i % 3, class: []string{"cat", "dog", "ox"}[i%3], two: "train", trainOrTest: "train", three: []string{"train", "val", "train", "test"}[i%4]}
		if i%4 == 1 {
			s.two, s.trainOrTest = "val", "test"
		}
		*[]*int{&s.cat, &s.dog, &s.ox}[s.c] = 1
		add(m, s)
	}
	dir := t.TempDir()
	for name, text := range m.files {
		datatest.Put(t, dir, name, []byte(text))
	}
	return m, dir
}

// check compares every image's label and split, and that the printed description reads the same.
func (m *miniature) check(t *testing.T, dir string) *Root {
	t.Helper()
	r, err := Open(t.Context(), dir, Options{Choices: m.choices})
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	for _, split := range r.Splits() {
		for _, line := range labelled(t, r, split) {
			class, name, _ := strings.Cut(line, ": ")
			if got[name] = string(split) + " " + class; !r.HasValidation() && split != data.Test {
				got[name] = "any " + class
			}
		}
	}
	if !maps.Equal(got, m.want) {
		for _, name := range slices.Sorted(maps.Keys(m.files)) {
			if got[name] != m.want[name] {
				t.Fatalf("%s: got %q, want %q\n%s", name, got[name], m.want[name], r.Description())
			}
		}
		t.Fatalf("got %v, want %v", got, m.want)
	}
	datatest.Put(t, dir, DescriptionFile, []byte(r.Description()))
	again := understand(t, dir, "")
	if again.Description() != r.Description() || !slices.Equal(again.Classes(), r.Classes()) || !reflect.DeepEqual(again.layout.(*listed).of, r.layout.(*listed).of) {
		t.Errorf("the description\n%sis read as\n%s", r.Description(), again.Description())
	}
	return r
}

// publicDatasets follows the datasets' own documentation, torchvision's readers and the file lists on Kaggle. The keys are in docs/data.md.
func publicDatasets() map[string]func(m *miniature, s sample) {
	return map[string]func(m *miniature, s sample){
		"Dogs vs. Cats": func(m *miniature, s sample) {
			class := []string{"cat", "dog"}[s.i%2]
			m.image("any", class, "train/%s.%d.jpg", class, s.i)
			m.image("test", "?", "test1/%d.jpg", s.i)
			m.row("sampleSubmission.csv", "id,label", "%d,0", s.i)
		},
		"Dogs vs. Cats, extracted twice": func(m *miniature, s sample) {
			class := []string{"cat", "dog"}[s.i%2]
			m.image("any", class, "train/train/%s.%d.jpg", class, s.i)
			m.image("test", "?", "test1/test1/%d.jpg", s.i)
		},
		"Intel scenes": func(m *miniature, s sample) {
			m.image(s.two, s.class, "seg_%s/seg_%[1]s/%s/%d.jpg", s.trainOrTest, s.class, s.i)
			m.image("", "", "seg_pred/seg_pred/%d.jpg", s.i)
		},
		"Oxford-IIIT Pet": func(m *miniature, s sample) {
			breed := []string{"Abyssinian", "american_pit_bull_terrier", "Maine_Coon"}[s.c]
			m.image(s.two, breed, "images/%s_%d.jpg", breed, s.i)
			m.image("", "", "images/%s_10%d.jpg", breed, s.i)
			m.image("", "", "annotations/trimaps/%s_%d.png", breed, s.i)
			m.row("annotations/"+map[string]string{"train": "trainval", "val": "test"}[s.two]+".txt", "", "%s_%d %d 1 %[3]d", breed, s.i, s.c+1)
			m.row("annotations/list.txt", "#Image CLASS-ID SPECIES BREED ID\n#ID: 1:37 Class ids", "%s_%d %d 1 %[3]d", breed, s.i, s.c+1)
			m.files["images/Abyssinian_100.mat"] = "x"
		},
		"HAM10000": func(m *miniature, s sample) {
			m.image("any", s.class, "HAM10000_images_part_%d/ISIC_%07d.jpg", 1+s.i%2, s.i)
			m.image("", "", "ham10000_images_part_%d/ISIC_%07d.jpg", 1+s.i%2, s.i)
			m.row("HAM10000_metadata.csv", "lesion_id,image_id,dx,dx_type,age,sex,localization", "HAM_%07d,ISIC_%07d,%s,histo,80.0,male,scalp", s.i%12, s.i, s.class)
			m.row("hmnist_8_8_L.csv", "pixel0000,pixel0001,label", "%d,7,%d", s.i, s.c)
		},
		"Food-101": func(m *miniature, s sample) {
			m.image(s.two, s.class, "food-101/images/%s/%d.jpg", s.class, s.i)
			m.row("food-101/meta/"+s.trainOrTest+".txt", "", "%s/%d", s.class, s.i)
			m.files["food-101/meta/"+s.trainOrTest+".json"] = fmt.Sprintf(`{"%s": ["%[1]s/%d"]}`, s.class, s.i)
			m.files["food-101/meta/classes.txt"], m.files["food-101/meta/labels.txt"], m.files["food-101/README.txt"] = "cat\ndog\nox\n", "Cat\nDog\nOx\n", "Food"
		},
		"CUB-200-2011": func(m *miniature, s sample) {
			class := fmt.Sprintf("%03d.%s", s.c+1, s.class)
			m.image(s.two, class, "CUB_200_2011/images/%s/Bird_%04d_1.jpg", class, s.i)
			m.image("", "", "segmentations/%s/Bird_%04d_1.png", class, s.i)
			m.row("CUB_200_2011/images.txt", "", "%d %s/Bird_%04[1]d_1.jpg", s.i, class)
			m.row("CUB_200_2011/image_class_labels.txt", "", "%d %d", s.i, s.c+1)
			m.row("CUB_200_2011/train_test_split.txt", "", "%d %d", s.i, map[string]int{"train": 1}[s.two])
			m.files["CUB_200_2011/classes.txt"], m.files["attributes.txt"] = "1 001.cat\n2 002.dog\n3 003.ox\n", "1 has_bill"
		},
		"ImageNet from Kaggle": func(m *miniature, s sample) {
			m.image("train", fmt.Sprint("n0", s.c), "ILSVRC/Data/CLS-LOC/train/n0%d/n0%[1]d_%d.JPEG", s.c, s.i)
			m.image("val", fmt.Sprint("n0", s.c), "ILSVRC/Data/CLS-LOC/val/ILSVRC2012_val_%08d.JPEG", s.i)
			m.image("test", "?", "ILSVRC/Data/CLS-LOC/test/ILSVRC2012_test_%08d.JPEG", s.i)
			m.row("LOC_val_solution.csv", "ImageId,PredictionString", "ILSVRC2012_val_%08d,n0%d 1 2 30 40 n0%[2]d 5 6 70 80 ", s.i, s.c)
			m.row("LOC_train_solution.csv", "ImageId,PredictionString", "n0%d_%d,n0%[1]d 1 2 30 40", s.c, s.i)
			m.row("ILSVRC/ImageSets/CLS-LOC/val.txt", "", "ILSVRC2012_val_%08d %[1]d", s.i)
		},
		"ImageNet with val.txt": func(m *miniature, s sample) {
			m.image("train", s.class, "train/%s/%d.JPEG", s.class, s.i)
			m.image("val", s.class, "val/v%d.JPEG", s.i)
			m.row("val.txt", "", "v%d.JPEG %d", s.i, s.c)
		},
		"Tiny ImageNet": func(m *miniature, s sample) {
			m.image("train", s.class, "tiny-imagenet-200/train/%s/images/%[1]s_%d.JPEG", s.class, s.i)
			m.image("val", s.class, "tiny-imagenet-200/val/images/val_%d.JPEG", s.i)
			m.image("test", "?", "tiny-imagenet-200/test/images/test_%d.JPEG", s.i)
			m.row("tiny-imagenet-200/train/"+s.class+"/"+s.class+"_boxes.txt", "", "%s_%d.JPEG\t0\t1\t9\t9", s.class, s.i)
			m.row("tiny-imagenet-200/val/val_annotations.txt", "", "val_%d.JPEG\t%s\t0\t%[1]d\t9\t9", s.i, s.class)
			m.files["tiny-imagenet-200/wnids.txt"] = "ox\ncat\ndog\n"
		},
		"Imagenette": func(m *miniature, s sample) {
			m.image(s.two, s.class, "%s/%s/%d.JPEG", s.two, s.class, s.i)
			m.row("noisy_imagenette.csv", "path,noisy_labels_0,noisy_labels_50,is_valid", "%s/%s/%d.JPEG,%[2]s,cat,%[4]t", s.two, s.class, s.i, s.two == "val")
		},
		"GTSRB from Kaggle": func(m *miniature, s sample) {
			for file, name := range map[string]string{"Train": fmt.Sprintf("Train/%d/%05d.png", s.c, s.i), "Test": fmt.Sprintf("Test/%05d.png", s.i)} {
				m.image(map[string]string{"Train": "train", "Test": "val"}[file], fmt.Sprint(s.c), "%s", name)
				m.image("", "", "%s", strings.ToLower(name))
				m.row(file+".csv", "Width,Height,Roi.X1,Roi.Y1,Roi.X2,Roi.Y2,ClassId,Path", "27,%d,5,5,22,20,%d,%s", s.i, s.c, name)
			}
			m.image("", "", "Meta/%d.png", s.c)
			m.files["Meta.csv"] = "Path,ClassId,ShapeId,ColorId,SignId\nMeta/0.png,0,1,0,3.29\n"
		},
		"GTSRB": func(m *miniature, s sample) {
			const header = "Filename;Width;Height;Roi.X1;Roi.Y1;Roi.X2;Roi.Y2;ClassId"
			m.image("train", fmt.Sprintf("%05d", s.c), "GTSRB/Final_Training/Images/%05d/00000_%05d.png", s.c, s.i)
			m.row(fmt.Sprintf("GTSRB/Final_Training/Images/%05d/GT-%05[1]d.csv", s.c), header, "00000_%05d.png;29;30;5;6;24;25;%d", s.i, s.c)
			m.image("val", fmt.Sprintf("%05d", s.c), "GTSRB/Final_Test/Images/%05d.png", s.i)
			m.row("GT-final_test.csv", header, "%05d.png;29;30;5;6;24;25;%d", s.i, s.c)
		},
		"Places365": func(m *miniature, s sample) {
			m.image("train", s.class, "data_256/%.1s/%[1]s/%08d.jpg", s.class, (s.i+2)/3)
			m.row("places365_train_standard.txt", "", "/%.1s/%[1]s/%08d.jpg %d", s.class, (s.i+2)/3, s.c)
			m.image("val", s.class, "val_256/Places365_val_%08d.jpg", s.i)
			m.row("places365_val.txt", "", "Places365_val_%08d.jpg %d", s.i, s.c)
			m.files["categories_places365.txt"] = "/c/cat 0\n/d/dog 1\n/o/ox 2"
		},
		"DTD": func(m *miniature, s sample) {
			m.image(s.three, s.class, "dtd/images/%s/%[1]s_%04d.jpg", s.class, s.i)
			m.row("dtd/labels/"+s.three+"1.txt", "", "%s/%[1]s_%04d.jpg", s.class, s.i)
			m.row("dtd/labels/"+s.two+"2.txt", "", "%s/%[1]s_%04d.jpg", s.class, s.i)
		},
		"FGVC-Aircraft": func(m *miniature, s sample) {
			variant := []string{"707-320", "Cessna 172", "DC-3"}[s.c]
			m.image(s.three, variant, "fgvc-aircraft-2013b/data/images/%07d.jpg", s.i)
			m.row("fgvc-aircraft-2013b/data/images_variant_"+s.three+".txt", "", "%07d %s", s.i, variant)
			m.row("fgvc-aircraft-2013b/data/images_family_"+s.three+".txt", "", "%07d Boeing %d", s.i, s.c/2)
		},
		"MIT Indoor 67": func(m *miniature, s sample) {
			m.image(s.two, s.class, "Images/%s/%d.jpg", s.class, s.i)
			m.image("", "", "Images/%s/more%d.jpg", s.class, s.i)
			m.row(map[string]string{"train": "TrainImages.txt", "val": "TestImages.txt"}[s.two], "", "%s/%d.jpg", s.class, s.i)
		},
		"CelebA": func(m *miniature, s sample) {
			m.choices.LabelColumn = "Smiling"
			m.image(s.three, fmt.Sprint(2*s.cat-1), "img_align_celeba/%06d.jpg", s.i)
			m.row("list_attr_celeba.txt", "36\nBald Smiling Young ", "%06d.jpg %2d %2d %2d", s.i, 2*s.dog-1, 2*s.cat-1, 1)
			m.row("list_eval_partition.txt", "", "%06d.jpg %d", s.i, slices.Index([]string{"train", "val", "test"}, s.three))
		},
		"Roboflow": func(m *miniature, s sample) {
			folder := strings.Replace(s.three, "val", "valid", 1)
			m.image(s.three, s.class, "%s/%d_jpg.rf.0a1b.jpg", folder, s.i)
			m.row(folder+"/_classes.csv", "filename, cat, dog, ox", "%d_jpg.rf.0a1b.jpg, %d, %d, %d", s.i, s.cat, s.dog, s.ox)
			m.files["README.roboflow.txt"] = "Exported"
		},
		"Hugging Face imagefolder": func(m *miniature, s sample) {
			m.image(s.two, s.class, "data/%s/%d.jpg", s.trainOrTest, s.i/4*4+s.i%4%3+s.i%4/3*100)
			m.row("data/"+s.trainOrTest+"/metadata.jsonl", "", `{"file_name": "%d.jpg", "text": "photo %d", "label": %q}`, s.i/4*4+s.i%4%3+s.i%4/3*100, s.i, s.class)
		},
		"CIFAR-10 from Kaggle": func(m *miniature, s sample) {
			m.image("any", s.class, "train/%d.png", s.i)
			m.image("test", "?", "test/%d.png", s.i)
			m.row("trainLabels.csv", "id,label", "%d,%s", s.i, s.class)
			m.row("sampleSubmission.csv", "id,label", "%d,cat", s.i)
		},
		"Plant Pathology 2020": func(m *miniature, s sample) {
			m.image("any", s.class, "images/Train_%d.jpg", s.i)
			m.image("test", "?", "images/Test_%d.jpg", s.i)
			m.row("train.csv", "image_id,cat,dog,ox", "Train_%d,%d,%d,%d", s.i, s.cat, s.dog, s.ox)
			m.row("test.csv", "image_id", "Test_%d", s.i)
		},
		"APTOS 2019": func(m *miniature, s sample) {
			m.image("any", fmt.Sprint(s.c), "train_images/a%x.png", s.i)
			m.image("test", "?", "test_images/b%x.png", s.i)
			m.row("train.csv", "id_code,diagnosis", "a%x,%d", s.i, s.c)
			m.row("test.csv", "id_code", "b%x", s.i)
		},
		"ISIC 2019": func(m *miniature, s sample) {
			m.image("any", s.class, "ISIC_2019_Training_Input/ISIC_%07d.jpg", s.i)
			m.row("ISIC_2019_Training_GroundTruth.csv", "image,cat,dog,ox,UNK", "ISIC_%07d,%d.0,%d.0,%d.0,0.0", s.i, s.cat, s.dog, s.ox)
			m.row("ISIC_2019_Training_Metadata.csv", "image,age_approx,anatom_site_general,lesion_id,sex", "ISIC_%07d,55,torso,,male", s.i)
		},
		"SIIM-ISIC 2020": func(m *miniature, s sample) {
			m.choices.LabelColumn = "target"
			m.image("any", fmt.Sprint(s.cat), "jpeg/train/ISIC_%d.jpg", s.i)
			m.image("test", "?", "jpeg/test/ISIC_9%02d.jpg", s.i)
			m.row("train.csv", "image_name,patient_id,sex,diagnosis,benign_malignant,target", "ISIC_%d,IP_%d,male,%s,benign,%d", s.i, s.i/3, s.class, s.cat)
			m.row("test.csv", "image_name,patient_id,sex", "ISIC_9%02d,IP_9%d,male", s.i, s.i/3)
		},
	}
}

func TestPublicDatasets(t *testing.T) {
	docs, err := os.ReadFile("../../docs/data.md")
	if err != nil {
		t.Fatal(err)
	}
	rows := map[string]bool{}
	for name, add := range publicDatasets() {
		t.Run(name, func(t *testing.T) {
			m, dir := build(t, add)
			if name, _, _ := strings.Cut(name, ","); !strings.Contains(string(docs), name) {
				t.Errorf("docs/data.md does not list %s", name)
			}
			if m.choices != (Choices{}) {
				_, err := Open(t.Context(), dir, Options{})
				datatest.WantError(t, err, "--label-column "+m.choices.LabelColumn)
			}
			row, _, _ := strings.Cut(m.check(t, dir).Layout(), ": ")
			rows[row] = true
		})
	}
	for _, k := range knownDatasets() {
		if !rows[k.name] {
			t.Errorf("no miniature uses the row %s", k.name)
		}
	}
}

// TestOwnLayouts covers layouts that people make. If ask is set, opening fails with that text until the miniature's choices are given.
func TestOwnLayouts(t *testing.T) {
	for name, c := range map[string]struct {
		ask string
		add func(m *miniature, s sample)
	}{
		"train and eval": {"", func(m *miniature, s sample) {
			m.image(s.two, s.class, "%s/%s/%d.jpg", strings.Replace(s.two, "val", "eval", 1), s.class, s.i)
		}},
		"doubled folders": {"", func(m *miniature, s sample) {
			m.image(s.two, s.class, "%s_set/%[1]s_set/%s/%d.jpg", strings.Replace(s.trainOrTest, "train", "training", 1), s.class, s.i)
		}},
		"splits in classes": {"", func(m *miniature, s sample) { m.image(s.three, s.class, "%s/%s/%d.jpg", s.class, s.three, s.i) }},
		"classes named like splits": {"", func(m *miniature, s sample) {
			class := []string{"bullet_train", "test_tube", "car", "train", "test_card"}[s.i%5]
			m.image("any", class, "%s/%d.jpg", class, s.i)
		}},
		"class folders by year": {"", func(m *miniature, s sample) { m.image("any", s.class, "%s/202%d/%d.jpg", s.class, s.i%2, s.i) }},
		"class folders with captions and sizes": {"", func(m *miniature, s sample) {
			m.image("any", s.class, "%s/%d.jpg", s.class, s.i)
			m.row("metadata.csv", "file_name,text", "%s/%d.jpg,photo %[2]d", s.class, s.i)
			m.row("images.csv", "file,width,height", "%s/%d.jpg,640,48%[2]d", s.class, s.i)
			m.files["labels.txt"] = "cat\ndog\nox\n"
		}},
		"class numbers that are also image names": {"", func(m *miniature, s sample) {
			m.image("any", s.class, "%s/%d.jpg", s.class, s.i-1)
			m.files["labels.json"], m.files["classes.txt"], m.files["val_results.txt"] = `{"0": "cat", "1": "dog", "2": "ox"}`, "0 cat\n1 dog\n2 ox", "accuracy high"
		}},
		"class folders with a list of validation images": {"", func(m *miniature, s sample) {
			if m.image(s.two, s.class, "%s/%d.jpg", s.class, s.i); s.two == "val" {
				m.row("val.txt", "", "%s/%d.jpg %d", s.class, s.i, s.c)
			}
		}},
		"class folders next to val": {"", func(m *miniature, s sample) {
			m.image("train", s.class, "%s/%d.jpg", s.class, s.i)
			m.image("val", s.class, "val/%d.jpg", s.i)
			m.row("val.txt", "", "%d.jpg %s", s.i, s.class)
		}},
		"class folders with a table of splits": {"", func(m *miniature, s sample) {
			m.image(s.three, s.class, "images/%s/%d.jpg", s.class, s.i)
			m.row("splits.csv", "file,split", "%d.jpg,%s", s.i, s.three)
		}},
		"indices named by a file": {"", func(m *miniature, s sample) {
			m.image("train", s.class, "train/%s/%d.jpg", s.class, s.i)
			m.image("val", s.class, "val/%d.jpg", s.i)
			m.row("val.txt", "", "%d.jpg %d", s.i, 3-s.c)
			m.files["classes.txt"] = "OX\nDog\ncat\n"
		}},
		"one table next to split folders": {"", func(m *miniature, s sample) {
			m.image(s.three, s.class, "%s/%d.jpg", s.three, s.i)
			m.row("labels.csv", "", "%d.jpg,%s", s.i, s.class)
		}},
		"one table and lists of splits": {"", func(m *miniature, s sample) {
			m.image(s.three, s.class, "images/%d.jpg", s.i)
			m.row("labels.csv", "file,label", "%d.jpg,%s", s.i, s.class)
			m.row("splits/"+s.three+".txt", "", "%d", s.i)
		}},
		"a table in each split": {"", func(m *miniature, s sample) {
			for split, folder := range map[string]string{"train": "train", "val": "test"} {
				m.image(split, s.class, "%s/images/%d.jpg", folder, s.i)
				m.row(folder+"/metadata.csv", "file_name,label", "images/%d.jpg,%s", s.i, s.class)
			}
		}},
		"validation rows in the training folder": {"", func(m *miniature, s sample) {
			m.image(s.two, s.class, "train/%d.jpg", s.i)
			m.image("test", "?", "test/t%d.jpg", s.i)
			m.row(s.two+".csv", "id,label", "%d,%s", s.i, s.class)
		}},
		"pandas index": {"", func(m *miniature, s sample) {
			m.image("any", s.class, "images/%d.png", s.i)
			m.row("train.csv", ",id,label", "%d,%d,%s", s.i%36+1, s.i, s.class)
		}},
		"numeric labels and names": {"", func(m *miniature, s sample) {
			m.image("any", fmt.Sprint(s.c), "%d.png", s.i-1)
			m.row("labels.csv", "", "%d,%d", s.c, s.i-1)
		}},
		"holdout": {"", func(m *miniature, s sample) {
			m.image(s.three, s.class, "%d.png", s.i)
			m.row("labels.csv", "file,label,part", "%d.png,%s,%s", s.i, s.class, strings.Replace(s.three, "test", "Holdout", 1))
		}},
		"split column and repeated names": {"", func(m *miniature, s sample) {
			for _, split := range []string{"train", "val"} {
				m.image(split, s.class, "%s/%d.png", split, s.i)
				m.row("labels.csv", "file,label,split", "%d.png,%s,%s", s.i, s.class, split)
			}
		}},
		"JSON object": {"", func(m *miniature, s sample) {
			m.image("any", s.class, "photos/%d.jpg", s.i)
			m.files["labels.json"] = strings.Replace(cmp.Or(m.files["labels.json"], "{\n}"), "\n}", fmt.Sprintf("%s\n\"%d.jpg\": %q\n}", map[bool]string{true: ","}[s.i > 1], s.i, s.class), 1)
		}},
		"labels with spaces": {"", func(m *miniature, s sample) {
			class := strings.Replace(s.class, "dog", "hot dog", 1)
			m.image("any", class, "my %d.jpg", s.i)
			m.row("list.txt", "", "my %d.jpg %s", s.i, class)
		}},
		"a table for numbered folders": {"", func(m *miniature, s sample) {
			m.image("any", s.class, "day%d/%d.jpg", s.i%2, s.i)
			m.row("labels.csv", "file,label", "%d.jpg,%s", s.i, s.class)
		}},
		"YOLO's dataset.yaml": {"", func(m *miniature, s sample) {
			m.image("any", s.class, "%s/%d.jpg", s.class, s.i)
			m.files[DescriptionFile] = "train: images\nnames: [cat, dog, ox]\n"
		}},
		"a test table next to class folders": {"", func(m *miniature, s sample) {
			m.image("train", s.class, "Train/%s/%d.png", s.class, s.i)
			m.image("val", s.class, "Test/%d.png", s.i)
			m.row("Test.csv", "Width,ClassId,Path", "32,%s,Test/%d.png", s.class, s.i)
		}},
		"indices among several columns": {"--label-column kind", func(m *miniature, s sample) {
			m.choices.LabelColumn = "kind"
			m.image("train", s.class, "train/%s/%d.png", s.class, s.i)
			m.image("val", s.class, "val/%d.png", s.i)
			m.row("val.csv", "file,sex,kind", "%d.png,%d,%d", s.i, s.i%2, s.c)
		}},
		"a validation table against folders": {"--val-data val.csv", func(m *miniature, s sample) {
			m.choices.ValData = "val.csv"
			m.image("train", s.class, "train/%s/%d.png", s.class, s.i)
			m.image("val", "cat", "val/%s/%d.png", s.class, s.i)
			m.row("val.csv", "file,label", "%d.png,cat", s.i)
		}},
		"a second table of labels": {"--labels labels.csv", func(m *miniature, s sample) {
			m.choices.Labels = "labels.csv"
			m.image("any", s.class, "%d.png", s.i)
			m.row("labels.csv", "file,label", "%d.png,%s", s.i, s.class)
			m.row("train.csv", "file,label", "%d.png,%d", s.i, s.cat)
		}},
		"one-hot columns from NumPy": {"", func(m *miniature, s sample) {
			m.image("any", s.class, "%d.png", s.i)
			m.row("labels.csv", "id,cat,dog,ox", "%d.0,%e,%e,%e", s.i, float64(s.cat), float64(s.dog), float64(s.ox))
		}},
		"several label columns": {"--label-column dx", func(m *miniature, s sample) {
			m.choices.LabelColumn = "DX"
			m.image("any", s.class, "part_%d/p%d.jpg", s.i%2, s.i)
			m.row("metadata.csv", "image_id,dx,age", "p%d,%s,50", s.i, s.class)
		}},
		"species and breed": {"--label-column breed", func(m *miniature, s sample) {
			m.choices.LabelColumn = "breed"
			m.image(s.two, s.class, "%d.jpg", s.i)
			m.row(s.two+".csv", "file,species,breed", "%d.jpg,s%d,%s", s.i, s.cat, s.class)
		}},
		"two image columns": {"--image-column 2", func(m *miniature, s sample) {
			m.choices = Choices{ImageColumn: "2", LabelColumn: "3"}
			m.image("any", s.class, "%d.png", s.i)
			m.row("labels.csv", "", "%d,%d,%s", s.i%36+1, s.i, s.class)
		}},
		"two tables": {"--labels labels_v2.csv", func(m *miniature, s sample) {
			m.choices.Labels = "labels_v2.csv"
			m.image("any", s.class, "%d.png", s.i)
			m.row("labels.csv", "", "%d.png,%d", s.i, s.cat)
			m.row("labels_v2.csv", "", "%d.png,%s", s.i, s.class)
		}},
		"folders against a table": {"--labels folders", func(m *miniature, s sample) {
			m.choices.Labels = byFolders
			m.image("any", s.class, "%s/%d.png", s.class, s.i)
			m.row("labels.csv", "file,label", "%d.png,%s", s.i, []string{"cat", "dog"}[s.i%2])
		}},
		"a table against folders": {"--labels labels.csv", func(m *miniature, s sample) {
			m.choices.Labels = "labels.csv"
			m.image("any", []string{"indoor", "outdoor"}[s.i%2], "%s/%d.png", s.class, s.i)
			m.row("labels.csv", "file,label", "%d.png,%s", s.i, []string{"indoor", "outdoor"}[s.i%2])
		}},
		"a stale table": {"none of the listed images exists", func(m *miniature, s sample) {
			m.choices.Labels = byFolders
			m.image("any", s.class, "%s/%d.png", s.class, s.i)
			m.row("labels.csv", "file,label", "old%d.png,%s", s.i, s.class)
		}},
		"domains": {"--labels parent", func(m *miniature, s sample) {
			m.choices.Labels = byParent
			m.image("any", s.class, "%s/%s/%d.png", []string{"photo", "sketch"}[s.i%2], s.class, s.i)
		}},
		"labels in names": {`--labels '^(.*\pL)[._ -]*\(?\d+\)?\.'`, func(m *miniature, s sample) {
			m.choices.Labels = `^(.*\pL)[._ -]*\(?\d+\)?\.`
			m.image(s.two, s.class, "%s/%s_%d.png", s.two, s.class, s.i)
			m.image("test", "?", "test/%d.png", s.i)
		}},
		"an unknown folder next to train": {"--val-data check", func(m *miniature, s sample) {
			m.choices.ValData = "check"
			m.image(s.two, s.class, "%s/%s/%d.png", strings.Replace(s.two, "val", "check", 1), s.class, s.i)
		}},
		"unlabelled images next to train": {"--val-data none", func(m *miniature, s sample) {
			m.choices.ValData = none
			m.image("any", s.class, "train/%s/%d.png", s.class, s.i)
			m.image("", "", "new/%d.png", s.i)
		}},
		"unlabelled validation images": {"neither class folders nor a label file", func(m *miniature, s sample) {
			m.choices.ValData = "answers.csv"
			m.image("train", s.class, "train/%s/%d.png", s.class, s.i)
			m.image("val", s.class, "val/%d.png", s.i)
			m.row("answers.csv", "", "%d.png,%s", s.i, s.class)
		}},
		"folds": {"--val-data val2.txt", func(m *miniature, s sample) {
			m.choices.ValData = "val2.txt"
			if m.image(s.two, s.class, "%s/%d.png", s.class, s.i); s.three != "train" {
				m.row(map[string]string{"val": "val2.txt", "test": "val1.txt"}[s.three], "", "%s/%d.png", s.class, s.i)
			}
		}},
		"an unknown split": {`line 4: "later" in column split`, func(m *miniature, s sample) {
			m.choices.SplitColumn = none
			m.image("any", s.class, "%d.png", s.i)
			m.row("labels.csv", "file,label,split", "%d.png,%s,%s", s.i, s.class, strings.Replace(s.three, "test", "later", 1))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			m, dir := build(t, c.add)
			if c.ask != "" {
				_, err := Open(t.Context(), dir, Options{})
				if datatest.WantError(t, err, c.ask); !errors.Is(err, data.ErrData) {
					t.Errorf("error %v is not ErrData", err)
				}
			}
			m.check(t, dir)
		})
	}
}

func TestValidationDataElsewhere(t *testing.T) {
	dir := folderOf(t, "cat/1.jpg", "dog/1.jpg")
	other := folderOf(t, "folders/cat/1.jpg", "folders/dog/2.jpg", "flat/1.jpg", "whole/train/cat/1.jpg", "whole/train/dog/1.jpg", "whole/val/dog/3.jpg")
	datatest.Put(t, other, "flat/labels.csv", []byte("1.jpg,dog\n"))
	datatest.Put(t, other, "more.zip", zipBytes(t, datatest.Member{Name: "cat/4.jpg", Content: "c"}))
	for name, want := range map[string][]string{
		"folders": {"cat: folders/cat/1.jpg", "dog: folders/dog/2.jpg"}, "flat": {"dog: flat/1.jpg"}, "flat/labels.csv": {"dog: flat/1.jpg"},
		"whole": {"dog: whole/val/dog/3.jpg"}, "more.zip": {"cat: more.zip.unpacked/cat/4.jpg"},
	} {
		r, err := Open(t.Context(), dir, Options{Choices: Choices{ValData: filepath.Join(other, name)}})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		wantStrings(t, name, labelled(t, r, data.Val), want...)
		wantStrings(t, name, labelled(t, r, data.Train), "cat: cat/1.jpg", "dog: dog/1.jpg")
	}
}

func TestGroupsAreNotDivided(t *testing.T) {
	_, dir := build(t, func(m *miniature, s sample) {
		for k := range 5 {
			m.image("any", s.class, "%d-%d.jpg", s.i, k)
			m.row("labels.csv", "file,label,patient", "%d-%d.jpg,%s,P%[1]d", s.i, k, []string{s.class, "cat"}[k/4])
		}
	})
	if said := strings.Join(understand(t, dir, "").Understood(), "\n"); !strings.Contains(said, "--group-column patient") {
		t.Errorf("the summary does not suggest the group column:\n%s", said)
	}
	for _, c := range []Choices{{GroupColumn: "patient"}, {Labels: `^(?P<group>\d+)-(\d)`}} {
		r, err := Open(t.Context(), dir, Options{Choices: c, ValSplit: "25%"})
		if err != nil {
			t.Fatal(err)
		}
		held, classes := map[string]int{}, map[string]bool{}
		for _, line := range labelled(t, r, data.Val) {
			class, name, _ := strings.Cut(line, ": ")
			patient, _, _ := strings.Cut(name, "-")
			held[patient], classes[class] = held[patient]+1, true
		}
		if sizes := slices.Compact(slices.Collect(maps.Values(held))); len(held) < 4 || len(held) > 15 || !slices.Equal(sizes, []int{5}) || len(classes) != len(r.Classes()) {
			t.Errorf("%+v: held out %v of classes %v; want about 9 whole patients, and every class", c, held, classes)
		}
	}
}

func TestMalformedRows(t *testing.T) {
	for _, c := range []struct{ header, format, row, want string }{
		{"file,label", "%[1]d.jpg,%[2]s", "7.jpg,hot,dog", "expected 2 cells, found 3"},
		{"file,label", "%[1]d.jpg,%[2]s", "7.jpg", "expected 2 cells, found 1"},
		{"file,label", "%[1]d.jpg,%[2]s", "7.jpg;cat", "expected 2 cells"},
		{"file,label", "%[1]d.jpg,%[2]s", `7.jpg,"cat`, "a quote is not closed"},
		{"file,label", "%[1]d.jpg,%[2]s", ",cat", "the image is missing"},
		{"file,label", "%[1]d.jpg,%[2]s", "cat,7.jpg", "not the name of an image"},
		{"file,label,width", "%[1]d.jpg,%[2]s,640", "7.jpg,640", "expected 3 cells"},
		{"file,label,split", "%[1]d.jpg,%[2]s,train", "7.jpg,cat,", "is not train, val or test"},
		{"file,label", "%[1]d.jpg,%[3]d", "7.jpg,l", "not a class index"},
		{"file label", "%[1]d.jpg %[2]s", "7.jpg cat dog", "extra word"},
		{"file,cat,other", "%[1]d.jpg,%[4]d,%[5]d", "7.jpg,1,1", "2 of the one-hot columns"},
		{"file,cat,other", "%[1]d.jpg,%[4]d,%[5]d", "7.jpg,0,0", "0 of the one-hot columns"},
		{"file,cat,other", "%[1]d.jpg,%[4]d,%[5]d", "7.jpg,0.5,0", "neither 0 nor 1"},
		{`{"file": "1.jpg", "label": "dog"}`, `{"file": "%[1]d.jpg", "label": %[2]q}`, `{"file": "7.jpg", "label": ["cat", "dog"]}`, "several lines or values"},
		{`{"file": "1.jpg", "label": "dog"}`, `{"file": "%[1]d.jpg", "label": %[2]q}`, `{"file": "7.jpg", "label": }`, "invalid JSON"},
	} {
		for _, at := range []int{1, 7, 36} {
			_, dir := build(t, func(m *miniature, s sample) {
				m.image("any", s.class, "%d.jpg", s.i)
				text := fmt.Sprintf(c.format, s.i, s.class, s.c, s.cat, 1-s.cat)
				if s.i == at {
					text = c.row
				}
				m.row(map[bool]string{false: "labels.csv", true: "labels.jsonl"}[c.row[0] == '{'], c.header, "%s", text)
			})
			_, err := Open(t.Context(), dir, Options{})
			if err == nil || !errors.Is(err, ErrLabels) || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), fmt.Sprint("line ", at+1)) {
				t.Errorf("%q in line %d: got %v, want %q and the line", c.row, at+1, err, c.want)
			}
		}
	}
}

func TestFilesOfClassNames(t *testing.T) {
	const pets = "cat|hot dog|owl"
	for _, c := range []struct {
		first      int // label
		text, want string
	}{
		{0, "healthy\nstage 1\nstage 2\n", "healthy|stage 1|stage 2"},
		{1, "stage 1\nstage 2\nstage 3\n", "stage 1|stage 2|stage 3"},
		{0, "healthy\ntype 1\ngrade 2\n", "healthy|type 1|grade 2"},
		{0, "1 euro\n2 euro\n50 cent\n", "1 euro|2 euro|50 cent"},
		{0, "none\n1 lane\n2 lanes\n", "none|1 lane|2 lanes"},
		{0, "speed limit 30\nspeed limit 50\nstop\n", "speed limit 30|speed limit 50|stop"},
		{0, "30\n50\n70\n", "30|50|70"},
		{0, "tench, Tinca tinca\ngoldfish\nshark, man-eater\n", "tench, Tinca tinca|goldfish|shark, man-eater"},
		{0, "class\nlabel\nname\n", "class|label|name"},
		{1, "cat\nhot dog\nowl", pets}, {1, "1 cat\n2 hot dog\n3 owl", pets}, {0, "1,cat\n2,hot dog\n3,owl", pets}, {1, "1. cat\n2. hot dog\n3. owl", pets},
		{0, "Class Name\ncat\nhot dog\nowl", pets}, {1, "name\n\"cat\"\n\"hot dog\"\n\"owl\"", pets}, {0, "cat,hot dog,owl\n", pets}, {0, "# my classes\ncat\nhot dog\nowl", pets},
		{0, "id name\n0 cat\n1 hot dog\n2 owl", pets}, {0, "Nr;Tier\n0;cat\n1;hot dog\n2;owl", pets}, {0, "0\tcat\t120\n1\thot dog\t7\n2\towl\t9", pets},
		{0, "Pets,,\n,,\ncount,class_name,class_id\n1,owl,2\n2,cat,0\n0,hot dog,1", pets}, {1, ",id,name\n0,3,owl\n1,1,cat\n2,2,hot dog", pets},
		{0, "name,colour\ncat,red\nhot dog,blue\nowl,green", pets}, {0, "id,wnid,name\n0,n01,cat\n1,n02,hot dog\n2,n03,owl", pets}, {7, "id,name\n7,cat\n8,hot dog\n9,owl", pets},
		{0, "cat\nowl\n", "it has 2 names, but labels go up to 2"}, {1, "cat\nhot dog\nowl\nyak", "may count from 0 or from 1"},
		{0, "0,cat\nl,hot dog\n2,owl", "line 2: expected a class number"}, {0, "0 cat\n1 hot dog\n1 yak\n2 owl", "line 3: expected a class number"},
	} {
		dir := folderOf(t, "1.jpg", "2.jpg", "3.jpg")
		datatest.Put(t, dir, "train.txt", fmt.Appendf(nil, "1.jpg %d\n2.jpg %d\n3.jpg %d\n", c.first, c.first+1, c.first+2))
		datatest.Put(t, dir, "classes.txt", []byte(c.text))
		r, err := Open(t.Context(), dir, Options{ValSplit: "none"})
		if err != nil {
			if !strings.Contains(err.Error(), c.want) {
				t.Errorf("%q: got %v, want %s", c.text, err, c.want)
			}
			continue
		}
		entries, _ := r.Entries(data.Train)
		if got := strings.Join(r.Classes(), "|"); got != c.want || entries[0].Label != 0 || entries[2].Label != 2 {
			t.Errorf("%q: got %s and %v, want %s", c.text, got, entries, c.want)
		}
	}
}

func TestDescriptionFiles(t *testing.T) {
	m, dir := build(t, func(m *miniature, s sample) {
		m.image(s.two, s.class, "007/%d.jpg", s.i)
		m.row("sheet.dat", "photo;fold;kind;sex", "%d;%d;%d;f", s.i, s.i%4, s.c)
	})
	const columns = "label-column: kind\nsplit-column: fold\nsplit-values: {0: train, 1: val, 2: train, 3: train}\nclasses: [cat, dog, ox]\n"
	for _, text := range []string{"images: 007\nlabels: sheet.dat\n" + columns, "labels: sheet.dat # as flags\n" + columns, "---\ntrain: '0*'\nlabels: .\\sheet.dat\n" + columns, utf16le("images: .\nlabels: sheet.dat\n" + columns)} {
		datatest.Put(t, dir, DescriptionFile, []byte(text))
		m.check(t, dir)
	}
	for text, want := range map[string]string{
		"images: 007\nlables: x":               `line 2: unknown key "lables": did you mean "labels"?`,
		"train:\n  images:\n":                  "line 2: images has no value",
		"- a\n":                                "expected one document",
		"images: gone":                         "no images in gone",
		"images: .\nlabels: no.csv":            "no.csv: no such file",
		"images: .\nlabels: '(['":              "invalid label pattern",
		"images: .\nlabels: '^(x)'":            "does not match the label pattern",
		"label-column: kind":                   "no label file",
		"labels: sheet.dat\nlabel-column: age": `no column "age", only photo, fold, kind, sex`,
		strings.Repeat("[", 100_000):           "nest",
		strings.Repeat(" ", 1<<20+1):           "the limit is",
	} {
		datatest.Put(t, dir, DescriptionFile, []byte(text))
		_, err := Open(t.Context(), dir, Options{})
		datatest.WantError(t, err, want)
	}
	dir = t.TempDir()
	datatest.Put(t, dir, "a.zip", zipBytes(t, datatest.Member{Name: DescriptionFile, Content: "images: " + folderOf(t, "cat/1.jpg", "dog/1.jpg")}, datatest.Member{Name: "1.jpg", Content: "1"}))
	_, err := Open(t.Context(), dir, Options{})
	datatest.WantError(t, err, "comes from an archive")
}

func TestOversizedTable(t *testing.T) {
	dir := folderOf(t, "cat/1.jpg", "dog/1.jpg", "list.txt")
	if err := os.Truncate(filepath.Join(dir, "list.txt"), maxTable+1); err != nil {
		t.Fatal(err)
	}
	_, err := Open(t.Context(), dir, Options{})
	datatest.WantError(t, err, "list.txt: it has 1073741825 bytes, and the limit is 1073741824")
}

// FuzzDescription: any dataset.yaml, class names and JSON table give ErrData, or a dataset whose description can be read again.
func FuzzDescription(f *testing.F) {
	f.Add("images: .\nlabels: t.json\nclasses: classes.txt", "0 cat\n1 dog", `{"1.jpg": 0, "2.jpg": 1}`)
	f.Add("train: {images: [a, .], labels: t.json, label-column: [x, y]}\ntest: a", "id,name\n1,a", `[{"f": "1.jpg", "x": 1, "y": 0}, {"f": "2.jpg", "x": 0, "y": 1}]`)
	f.Add("labels: '^(\\d)'\nlist: t.json\nsplit-values: {a: val}", "a\nb\nc\nd", `{"train": [["1.jpg", 1], ["2", 2]], "val": [["a/3.jpg", 1]]}`)
	f.Add("val: a\nlabels: parent\nids: classes.txt\ndelimiter: spaces", "x 1.jpg", `[[`)
	f.Add("labels: t.json\nclasses: t.json", "1,id", `[[], {}, ["1.jpg", 0], ["2.jpg", 1]]`)
	f.Add("", "1,id", "")
	dir := folderOf(f, "1.jpg", "2.jpg", "a/3.jpg")
	f.Fuzz(func(t *testing.T, text, names, table string) {
		d, common, _ := parseDescription(text)
		for _, s := range append(slices.Collect(maps.Values(d.splits)), &common) {
			for _, name := range slices.Concat(s.images, d.classes, []string{s.columnsFile(), s.list, s.ids}) {
				if name != "" && !filepath.IsLocal(below("", name)) {
					return // stay in the test's folder
				}
			}
		}
		for name, content := range map[string]string{DescriptionFile: text, "classes.txt": names, "t.json": table} {
			datatest.Put(t, dir, name, []byte(content))
		}
		r, err := Open(t.Context(), dir, Options{})
		if err != nil && !errors.Is(err, data.ErrData) {
			t.Fatalf("error %v is not ErrData", err)
		} else if err != nil {
			return
		}
		if again, _, err := parseDescription(r.Description()); err != nil || again.String() != r.Description() || len(r.Understood()) < 3 {
			t.Errorf("%q is read again as %q, %v", r.Description(), again, err)
		}
	})
}

// BenchmarkPlacesList opens a list of 1.8 million images in 365 folders that all use the same file names. To spare the disk, the folders are links to one.
func BenchmarkPlacesList(b *testing.B) {
	var names []string
	for i := range 4941 {
		names = append(names, fmt.Sprintf("%08d.jpg", i+1))
	}
	images, dir := folderOf(b, names...), folderOf(b, "data_256/s/.keep")
	var list strings.Builder
	for class := range 365 {
		if err := os.Symlink(images, fmt.Sprintf("%s/data_256/s/scene%d", dir, class)); err != nil {
			b.Fatal(err)
		}
	}
	for i := range 365 * len(names) {
		at := i * 7919 % (365 * len(names)) // not in the order of the folders
		fmt.Fprintf(&list, "/s/scene%d/%s %[1]d\n", at%365, names[at/365])
	}
	datatest.Put(b, dir, "train.txt", []byte(list.String()))
	for b.Loop() {
		if entries, err := understand(b, dir, "none").Entries(data.Train); err != nil || len(entries) != 365*len(names) {
			b.Fatalf("got %d images, %v", len(entries), err)
		}
	}
}

// Containers take the same flags and descriptions as image files.
func TestDescribedContainers(t *testing.T) {
	put := func(dir, name string, labels ...byte) {
		n := byte(len(labels))
		datatest.Put(t, dir, name+"-images-idx3-ubyte", append([]byte{0, 0, 8, 3, 0, 0, 0, n, 0, 0, 0, 16, 0, 0, 0, 16}, make([]byte, 256*len(labels))...))
		datatest.Put(t, dir, name+"-labels-idx1-ubyte", append([]byte{0, 0, 8, 1, 0, 0, 0, n}, labels...))
	}
	dir, other := t.TempDir(), t.TempDir()
	put(dir, "train", 0, 1, 0, 1)
	put(dir, "t10k", 1, 0)
	put(other, "more", 1, 1, 0)
	check := func(c Choices, train, val int, classes ...string) *Root {
		t.Helper()
		r, err := Open(t.Context(), dir, Options{Choices: c})
		if err != nil {
			t.Fatal(err)
		}
		if wantStrings(t, "classes", r.Classes(), classes...); len(r.Sources(data.Train)) != train || len(r.Sources(data.Val)) != val {
			t.Fatalf("%+v: %q; want %d training and %d validation images", c, r.Understood(), train, val)
		}
		if _, err := r.Sources(data.Val)[val-1].Read(); err != nil {
			t.Error(err)
		}
		return r
	}
	detected, elsewhere := check(Choices{}, 4, 2, "0", "1"), check(Choices{ValData: other}, 4, 3, "0", "1")
	for val, text := range map[int]string{2: detected.Description(), 3: elsewhere.Description()} {
		datatest.Put(t, dir, DescriptionFile, []byte(text))
		check(Choices{}, 4, val, "0", "1")
	}
	datatest.Put(t, dir, DescriptionFile, []byte("train: 't10k*'\nval: 'train*'\nclasses: [zero, one]"))
	check(Choices{}, 2, 4, "zero", "one")
}
