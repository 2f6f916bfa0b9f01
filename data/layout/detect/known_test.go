package detect_test

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/detect"
	"mp/data/layout/filetree"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

// publicDatasets returns fixtures that follow the datasets' documentation, torchvision's readers
// and the file lists on Kaggle. RULES.md lists them.
func publicDatasets() map[string]func(m *layouttest.Fixture, s layouttest.Sample) {
	return map[string]func(m *layouttest.Fixture, s layouttest.Sample){
		"Dogs vs. Cats": func(m *layouttest.Fixture, s layouttest.Sample) {
			class := []string{"cat", "dog"}[s.I%2]
			m.AddImage("any", class, "train/%s.%d.jpg", class, s.I)
			m.AddImage("test", "?", "test1/%d.jpg", s.I)
			m.AddRow("sampleSubmission.csv", "id,label", "%d,0", s.I)
		},
		"Dogs vs. Cats, extracted twice": func(m *layouttest.Fixture, s layouttest.Sample) {
			class := []string{"cat", "dog"}[s.I%2]
			m.AddImage("any", class, "train/train/%s.%d.jpg", class, s.I)
			m.AddImage("test", "?", "test1/test1/%d.jpg", s.I)
		},
		"Intel scenes": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage(s.TwoWay, s.Class, "seg_%s/seg_%[1]s/%s/%d.jpg", s.TrainOrTest, s.Class, s.I)
			m.AddImage("", "", "seg_pred/seg_pred/%d.jpg", s.I)
		},
		"Oxford-IIIT Pet": func(m *layouttest.Fixture, s layouttest.Sample) {
			breed := []string{"Abyssinian", "american_pit_bull_terrier", "Maine_Coon"}[s.C]
			m.AddImage(s.TwoWay, breed, "images/%s_%d.jpg", breed, s.I)
			m.AddImage("", "", "images/%s_10%d.jpg", breed, s.I)
			m.AddImage("", "", "annotations/trimaps/%s_%d.png", breed, s.I)
			m.AddRow("annotations/"+map[string]string{"train": "trainval", "val": "test"}[s.TwoWay]+".txt", "", "%s_%d %d 1 %[3]d", breed, s.I, s.C+1)
			m.AddRow("annotations/list.txt", "#Image CLASS-ID SPECIES BREED ID\n#ID: 1:37 Class ids", "%s_%d %d 1 %[3]d", breed, s.I, s.C+1)
			m.Files["images/Abyssinian_100.mat"] = "x"
		},
		"HAM10000": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("any", s.Class, "HAM10000_images_part_%d/ISIC_%07d.jpg", 1+s.I%2, s.I)
			m.AddImage("", "", "ham10000_images_part_%d/ISIC_%07d.jpg", 1+s.I%2, s.I)
			m.AddRow("HAM10000_metadata.csv", "lesion_id,image_id,dx,dx_type,age,sex,localization",
				"HAM_%07d,ISIC_%07d,%s,histo,80.0,male,scalp", s.I%12, s.I, s.Class)
			m.AddRow("hmnist_8_8_L.csv", "pixel0000,pixel0001,label", "%d,7,%d", s.I, s.C)
		},
		"Food-101": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage(s.TwoWay, s.Class, "food-101/images/%s/%d.jpg", s.Class, s.I)
			m.AddRow("food-101/meta/"+s.TrainOrTest+".txt", "", "%s/%d", s.Class, s.I)
			m.Files["food-101/meta/"+s.TrainOrTest+".json"] = fmt.Sprintf(`{"%s": ["%[1]s/%d"]}`, s.Class, s.I)
			m.Files["food-101/meta/classes.txt"], m.Files["food-101/meta/labels.txt"] = "cat\ndog\nox\n", "Cat\nDog\nOx\n"
			m.Files["food-101/README.txt"] = "Food"
		},
		"CUB-200-2011": func(m *layouttest.Fixture, s layouttest.Sample) {
			class := fmt.Sprintf("%03d.%s", s.C+1, s.Class)
			m.AddImage(s.TwoWay, class, "CUB_200_2011/images/%s/Bird_%04d_1.jpg", class, s.I)
			m.AddImage("", "", "segmentations/%s/Bird_%04d_1.png", class, s.I)
			m.AddRow("CUB_200_2011/images.txt", "", "%d %s/Bird_%04[1]d_1.jpg", s.I, class)
			m.AddRow("CUB_200_2011/image_class_labels.txt", "", "%d %d", s.I, s.C+1)
			m.AddRow("CUB_200_2011/train_test_split.txt", "", "%d %d", s.I, map[string]int{"train": 1}[s.TwoWay])
			m.Files["CUB_200_2011/classes.txt"], m.Files["attributes.txt"] = "1 001.cat\n2 002.dog\n3 003.ox\n", "1 has_bill"
		},
		"ImageNet from Kaggle": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("train", fmt.Sprint("n0", s.C), "ILSVRC/Data/CLS-LOC/train/n0%d/n0%[1]d_%d.JPEG", s.C, s.I)
			m.AddImage("val", fmt.Sprint("n0", s.C), "ILSVRC/Data/CLS-LOC/val/ILSVRC2012_val_%08d.JPEG", s.I)
			m.AddImage("test", "?", "ILSVRC/Data/CLS-LOC/test/ILSVRC2012_test_%08d.JPEG", s.I)
			m.AddRow("LOC_val_solution.csv", "ImageId,PredictionString", "ILSVRC2012_val_%08d,n0%d 1 2 30 40 n0%[2]d 5 6 70 80 ", s.I, s.C)
			m.AddRow("LOC_train_solution.csv", "ImageId,PredictionString", "n0%d_%d,n0%[1]d 1 2 30 40", s.C, s.I)
			m.AddRow("ILSVRC/ImageSets/CLS-LOC/val.txt", "", "ILSVRC2012_val_%08d %[1]d", s.I)
		},
		"ImageNet with val.txt": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("train", fmt.Sprint("n0144076", s.C), "train/n0144076%d/%d.JPEG", s.C, s.I)
			m.AddImage("val", fmt.Sprint("n0144076", s.C), "val/v%d.JPEG", s.I)
			m.AddRow("val.txt", "", "v%d.JPEG %d", s.I, s.C)
		},
		"Tiny ImageNet": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("train", s.Class, "tiny-imagenet-200/train/%s/images/%[1]s_%d.JPEG", s.Class, s.I)
			m.AddImage("val", s.Class, "tiny-imagenet-200/val/images/val_%d.JPEG", s.I)
			m.AddImage("test", "?", "tiny-imagenet-200/test/images/test_%d.JPEG", s.I)
			m.AddRow("tiny-imagenet-200/train/"+s.Class+"/"+s.Class+"_boxes.txt", "", "%s_%d.JPEG\t0\t1\t9\t9", s.Class, s.I)
			m.AddRow("tiny-imagenet-200/val/val_annotations.txt", "", "val_%d.JPEG\t%s\t0\t%[1]d\t9\t9", s.I, s.Class)
			m.Files["tiny-imagenet-200/wnids.txt"] = "ox\ncat\ndog\n"
		},
		"Imagenette": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage(s.TwoWay, s.Class, "%s/%s/%d.JPEG", s.TwoWay, s.Class, s.I)
			m.AddRow("noisy_imagenette.csv", "path,noisy_labels_0,noisy_labels_50,is_valid",
				"%s/%s/%d.JPEG,%[2]s,cat,%[4]t", s.TwoWay, s.Class, s.I, s.TwoWay == "val")
		},
		"GTSRB from Kaggle": func(m *layouttest.Fixture, s layouttest.Sample) {
			for file, name := range map[string]string{"Train": fmt.Sprintf("Train/%d/%05d.png", s.C, s.I), "Test": fmt.Sprintf("Test/%05d.png", s.I)} {
				m.AddImage(map[string]string{"Train": "train", "Test": "val"}[file], fmt.Sprint(s.C), "%s", name)
				m.AddImage("", "", "%s", strings.ToLower(name))
				m.AddRow(file+".csv", "Width,Height,Roi.X1,Roi.Y1,Roi.X2,Roi.Y2,ClassId,Path", "27,%d,5,5,22,20,%d,%s", s.I, s.C, name)
			}
			m.AddImage("", "", "Meta/%d.png", s.C)
			m.Files["Meta.csv"] = "Path,ClassId,ShapeId,ColorId,SignId\nMeta/0.png,0,1,0,3.29\n"
		},
		"GTSRB": func(m *layouttest.Fixture, s layouttest.Sample) {
			const header = "Filename;Width;Height;Roi.X1;Roi.Y1;Roi.X2;Roi.Y2;ClassId"
			m.AddImage("train", fmt.Sprintf("%05d", s.C), "GTSRB/Final_Training/Images/%05d/00000_%05d.png", s.C, s.I)
			m.AddRow(fmt.Sprintf("GTSRB/Final_Training/Images/%05d/GT-%05[1]d.csv", s.C), header, "00000_%05d.png;29;30;5;6;24;25;%d", s.I, s.C)
			m.AddImage("val", fmt.Sprintf("%05d", s.C), "GTSRB/Final_Test/Images/%05d.png", s.I)
			m.AddRow("GT-final_test.csv", header, "%05d.png;29;30;5;6;24;25;%d", s.I, s.C)
		},
		"Places365": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("train", s.Class, "data_256/%.1s/%[1]s/%08d.jpg", s.Class, (s.I+2)/3)
			m.AddRow("places365_train_standard.txt", "", "/%.1s/%[1]s/%08d.jpg %d", s.Class, (s.I+2)/3, s.C)
			m.AddImage("val", s.Class, "val_256/Places365_val_%08d.jpg", s.I)
			m.AddRow("places365_val.txt", "", "Places365_val_%08d.jpg %d", s.I, s.C)
			m.Files["categories_places365.txt"] = "/c/cat 0\n/d/dog 1\n/o/ox 2"
		},
		"DTD": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage(s.ThreeWay, s.Class, "dtd/images/%s/%[1]s_%04d.jpg", s.Class, s.I)
			m.AddRow("dtd/labels/"+s.ThreeWay+"1.txt", "", "%s/%[1]s_%04d.jpg", s.Class, s.I)
			m.AddRow("dtd/labels/"+s.TwoWay+"2.txt", "", "%s/%[1]s_%04d.jpg", s.Class, s.I)
		},
		"FGVC-Aircraft": func(m *layouttest.Fixture, s layouttest.Sample) {
			variant := []string{"707-320", "Cessna 172", "DC-3"}[s.C]
			m.AddImage(s.ThreeWay, variant, "fgvc-aircraft-2013b/data/images/%07d.jpg", s.I)
			m.AddRow("fgvc-aircraft-2013b/data/images_variant_"+s.ThreeWay+".txt", "", "%07d %s", s.I, variant)
			m.AddRow("fgvc-aircraft-2013b/data/images_family_"+s.ThreeWay+".txt", "", "%07d Boeing %d", s.I, s.C/2)
		},
		"MIT Indoor 67": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage(s.TwoWay, s.Class, "Images/%s/%d.jpg", s.Class, s.I)
			m.AddImage("", "", "Images/%s/more%d.jpg", s.Class, s.I)
			m.AddRow(map[string]string{"train": "TrainImages.txt", "val": "TestImages.txt"}[s.TwoWay], "", "%s/%d.jpg", s.Class, s.I)
		},
		"CelebA": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.LabelColumn = "Smiling"
			m.AddImage(s.ThreeWay, fmt.Sprint(2*s.Cat-1), "img_align_celeba/%06d.jpg", s.I)
			m.AddRow("list_attr_celeba.txt", "36\nBald Smiling Young ", "%06d.jpg %2d %2d %2d", s.I, 2*s.Dog-1, 2*s.Cat-1, 1)
			m.AddRow("list_eval_partition.txt", "", "%06d.jpg %d", s.I, slices.Index([]string{"train", "val", "test"}, s.ThreeWay))
		},
		"CelebA, official folders": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.LabelColumn = "Smiling"
			m.AddImage(s.ThreeWay, fmt.Sprint(2*s.Cat-1), "CelebA/Img/img_align_celeba/%06d.jpg", s.I)
			m.AddRow("CelebA/Anno/list_attr_celeba.txt", "36\nBald Smiling Young ", "%06d.jpg %2d %2d %2d", s.I, 2*s.Dog-1, 2*s.Cat-1, 1)
			m.AddRow("CelebA/Anno/identity_CelebA.txt", "", "%06d.jpg %d", s.I, s.I/3)
			m.AddRow("CelebA/Eval/list_eval_partition.txt", "", "%06d.jpg %d", s.I, slices.Index([]string{"train", "val", "test"}, s.ThreeWay))
		},
		"Roboflow": func(m *layouttest.Fixture, s layouttest.Sample) {
			folder := strings.Replace(s.ThreeWay, "val", "valid", 1)
			m.AddImage(s.ThreeWay, s.Class, "%s/%d_jpg.rf.0a1b.jpg", folder, s.I)
			m.AddRow(folder+"/_classes.csv", "filename, cat, dog, ox", "%d_jpg.rf.0a1b.jpg, %d, %d, %d", s.I, s.Cat, s.Dog, s.Ox)
			m.Files["README.roboflow.txt"] = "Exported"
		},
		"Hugging Face imagefolder": func(m *layouttest.Fixture, s layouttest.Sample) {
			id := s.I/4*4 + s.I%4%3 + s.I%4/3*100
			m.AddImage(s.TwoWay, s.Class, "data/%s/%d.jpg", s.TrainOrTest, id)
			m.AddRow("data/"+s.TrainOrTest+"/metadata.jsonl", "", `{"file_name": "%d.jpg", "text": "photo %d", "label": %q}`, id, s.I, s.Class)
		},
		"CIFAR-10 from Kaggle": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("any", s.Class, "train/%d.png", s.I)
			m.AddImage("test", "?", "test/%d.png", s.I)
			m.AddRow("trainLabels.csv", "id,label", "%d,%s", s.I, s.Class)
			m.AddRow("sampleSubmission.csv", "id,label", "%d,cat", s.I)
		},
		"Plant Pathology 2020": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("any", s.Class, "images/Train_%d.jpg", s.I)
			m.AddImage("test", "?", "images/Test_%d.jpg", s.I)
			m.AddRow("train.csv", "image_id,cat,dog,ox", "Train_%d,%d,%d,%d", s.I, s.Cat, s.Dog, s.Ox)
			m.AddRow("test.csv", "image_id", "Test_%d", s.I)
		},
		"APTOS 2019": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("any", fmt.Sprint(s.C), "train_images/a%x.png", s.I)
			m.AddImage("test", "?", "test_images/b%x.png", s.I)
			m.AddRow("train.csv", "id_code,diagnosis", "a%x,%d", s.I, s.C)
			m.AddRow("test.csv", "id_code", "b%x", s.I)
		},
		"ISIC 2019": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("any", s.Class, "ISIC_2019_Training_Input/ISIC_%07d.jpg", s.I)
			m.AddRow("ISIC_2019_Training_GroundTruth.csv", "image,cat,dog,ox,UNK", "ISIC_%07d,%d.0,%d.0,%d.0,0.0", s.I, s.Cat, s.Dog, s.Ox)
			m.AddRow("ISIC_2019_Training_Metadata.csv", "image,age_approx,anatom_site_general,lesion_id,sex", "ISIC_%07d,55,torso,,male", s.I)
		},
		"SIIM-ISIC 2020": func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("any", fmt.Sprint(s.Cat), "jpeg/train/ISIC_%d.jpg", s.I)
			m.AddImage("test", "?", "jpeg/test/ISIC_9%02d.jpg", s.I)
			m.AddRow("train.csv", "image_name,patient_id,sex,diagnosis,benign_malignant,target",
				"ISIC_%d,IP_%d,male,%s,benign,%d", s.I, s.I/3, s.Class, s.Cat)
			m.AddRow("test.csv", "image_name,patient_id,sex", "ISIC_9%02d,IP_9%d,male", s.I, s.I/3)
		},
	}
}

var update = flag.Bool("update", false, "rewrite the list of known datasets in RULES.md")

func TestPublicDatasets(t *testing.T) {
	rows, fixtures := map[string]bool{}, publicDatasets()
	var list []string
	for _, name := range slices.Sorted(maps.Keys(fixtures)) {
		t.Run(name, func(t *testing.T) {
			m, dir := layouttest.BuildFixture(t, fixtures[name])
			if m.Choices != (reading.Choices{}) {
				_, err := layout.Open(t.Context(), dir, reading.Options{})
				datatest.WantError(t, err, "--label-column "+m.Choices.LabelColumn)
			}
			r := m.Check(t, dir)
			row, _, _ := strings.Cut(r.Layout(), ": ")
			rows[row], list = true, append(list, formatKnownRow(name, r, m.Choices))
		})
	}
	if len(list) < len(fixtures) { // -run has selected some
		return
	}
	for _, name := range detect.KnownNames() {
		if !rows[name] {
			t.Errorf("no fixture matches the known dataset %s", name)
		}
	}
	const file = "../RULES.md"
	docs := string(datatest.ReadFile(t, file))
	head, rest, _ := strings.Cut(docs, "-update -->\n")
	_, tail, _ := strings.Cut(rest, "<!-- End")
	want := head + "-update -->\n\n| dataset | own rule | labels | validation |\n|---|---|---|---|\n" + strings.Join(list, "") + "\n<!-- End" + tail
	if *update {
		if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if docs != want {
		t.Error("the list in RULES.md is out of date; run this test with -update")
	}
}

// formatKnownRow returns the row of the documentation that shows how a public dataset is read.
func formatKnownRow(name string, r *layout.Root, needed reading.Choices) string {
	d, _, _ := reading.ParseDescription(r.Description())
	train, hasRule := d.Primary(), ""
	if row, _, _ := strings.Cut(r.Layout(), ": "); slices.Contains(detect.KnownNames(), row) {
		hasRule = "yes"
	}
	labels := "`" + path.Base(train.Labels) + "`"
	switch {
	case needed.LabelColumn != "":
		labels += "; choose one, such as `--label-column " + needed.LabelColumn + "`"
	case train.Labels == reading.ByFolders:
		labels = "class folders"
	case reading.IsPattern(train.Labels):
		labels = "file names"
	case len(train.LabelColumn) > 1:
		labels += ", one-hot columns"
	default:
		labels += ", column `" + train.LabelColumn[0] + "`"
	}
	validation := "`" + filetree.RelativePath(r.Dir(), r.Origin(data.Val)) + "`"
	if !r.HasValidation() {
		validation = "held out"
		if train.GroupColumn != "" {
			validation += " by `" + train.GroupColumn + "`"
		}
	} else if test, _ := r.Select(data.Test); len(test) > 0 && !slices.Contains(r.Splits(), data.Test) {
		validation = "the test split, " + validation
	}
	return fmt.Sprintf("| %s | %s | %s | %s |\n", name, hasRule, labels, validation)
}
