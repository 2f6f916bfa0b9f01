package detect_test

import (
	"errors"
	"fmt"
	"os/exec"
	"path"
	"regexp"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/propose"
	"mp/data/layout/reading"
)

const (
	heldOut = "[cat dog ox] 24"
	divided = "[cat dog ox] 18 6"
	twice   = "[cat dog ox] 24 24"
)

// miniature imitates the files of a public dataset. It has the lines of layouttest.WriteLayout, separated by spaces around a plus.
type miniature struct{ name, files, want string }

func listStandardMiniatures() []miniature {
	return []miniature{
		{"Caltech-101", "caltech101/101_ObjectCategories/{class}/image_{i}.png + caltech101/Annotations/{class}/annotation_{i}.mat", heldOut},
		{"EuroSAT", "2750/{class}/{class}_{i}.png", heldOut},
		{"EuroSAT from Kaggle", "EuroSAT/{class}/{class}_{i}.png + EuroSAT/{split}.csv:,Filename,Label,ClassName:{i},{class}/{class}_{i}.png,{letter},{class}", divided},
		{"flower_photos", "flower_photos/{class}/{i}_n.png + flower_photos/LICENSE.txt::{class}/{i}_n.png CC-BY", heldOut},
		{"hymenoptera", "hymenoptera_data/{split}/{class}/{i}.png", divided},
		{"Brain Tumor MRI", "Training/{class}/Tr_{i}.png + Testing/{class}/Te_{i}.png", twice},
		{"Cats and Dogs", "training_set/training_set/{class}/{class}.{i}.png + test_set/test_set/{class}/{class}.9{i}.png", twice},
		{"Plant Seedlings", "train/{class}/a{i}.png + test/b{i}.png=other + sample_submission.csv:file,species:b{i}.png,cat", heldOut},
		{"Dog Breed Identification", "train/a{i}.png + test/b{i}.png=other + labels.csv:id,breed:a{i},{class}", heldOut},
		{"Histopathologic Cancer", "train/a{i}.png + test/b{i}.png=other + train_labels.csv:id,label:a{i},{class}", heldOut},
		{"Aerial Cactus", "train/train/a{i}.png + test/test/b{i}.png=other + train.csv:id,has_cactus:a{i}.png,{class}", heldOut},
		{"Cassava", "train_images/{i}.png + test_images/99.png=other + train.csv:image_id,label:{i}.png,{class} + label_num_to_disease_map.json::{}", heldOut},
		{"Butterfly", "train/Image_{i}.png + test/Image_{i}.png=other + Training_set.csv:filename,label:Image_{i}.png,{class} + Testing_set.csv:filename:Image_{i}.png", heldOut},
		{"State Farm", "imgs/train/{class}/img_{i}.png + imgs/test/img_9{i}.png=other + driver_imgs_list.csv:subject,classname,img:p0{group},{class},img_{i}.png", heldOut},
		{"Paddy Doctor", "train_images/{class}/1{i}.png + test_images/2{i}.png=other + train.csv:image_id,label,variety,age:1{i}.png,{class},{style},45", heldOut},
		{"Birds 525", "{split}/{class}/{i}.png + birds.csv:class id,filepaths,labels,data set:{letter},{split}/{class}/{i}.png,{class},{split}", divided},
		{"Leaf images", "images/{i}.png + images/9{i}.png=other + train.csv:image,label:images/{i}.png,{class} + test.csv:image:images/9{i}.png", heldOut},
		{"Happywhale", "train/a{i}.png + test/b{i}.png=other + train.csv:Image,Id:a{i}.png,{class}", heldOut},
		{"Flowers-102 from Udacity", "flower_data/{split}/{class}/image_{i}.png + cat_to_name.json::{}", divided},
		{"Stanford Dogs from Kaggle", "images/Images/{class}/n02_{i}.png + annotations/Annotation/{class}/n02_{i}", heldOut},
		{"Traffic signs", "myData/{class}/{i}.png + labels.csv:ClassId,Name:9{i},sign{i}", heldOut},
		{"fastai MNIST sample", "{split}/{class}/{i}.png + labels.csv::{split}/{class}/{i}.png,{letter}", divided},
		{"fastai table", "images/a{i}.png + labels.csv:name,label,split:images/a{i}.png,{class},{split}", divided},
		{"Hugging Face folders", "data/{split}/{class}/{i}.png + README.md", divided},
		{"Hugging Face metadata", "{split}/{i}.png + {split}/metadata.csv:file_name,text,label:{i}.png,photo {i},{class}", divided},
		{"Roboflow folders", "{split}/{class}/p{i}.png + README.dataset.txt::Exported", divided},
		{"Roboflow CSV", "{split}/p{i}.png + {split}/_classes.csv:filename,cat,dog,ox:p{i}.png,{hot}", divided},
		{"Caffe lists", "images/a{i}.png + {split}.txt::images/a{i}.png {class}", divided},
		{"PaddleClas lists", "jpg/a{i}.png + {split}_list.txt::jpg/a{i}.png {class}", divided},
		{"MVTec-like classes", "{class}/{split}/{i}.png", divided},
		{"CIFAR-100 as folders", "{split}/{class}/{i}.png + {split}/train/t{i}.png=other", "[cat dog ox train] 36 12"},
	}
}

func listMiniaturesWithAQuestion() []miniature {
	return []miniature{
		{"own predictions", "train/r{i}.png + test/e{i}.png=other + train.csv:id,label:r{i}.png,{class} + sub.csv:id,label:e{i}.png,{wrong}", heldOut},
		{"Waterbirds", "{group}.Bird/b{i}.png + metadata.csv:img_filename,y,split,place:{group}.Bird/b{i}.png,{class},{fold},{bit}", "[cat dog ox] 12 6"},
		{"unrelated names", "hospital/{class}/a{i}.png + hospital/{class}/b{i}.png + clinic/{class}/c{i}.png", "[cat dog ox] 48 24"},
		{"Omniglot", "images_background/{style}/{class}/{i}.png", "[painting/cat painting/dog painting/ox sketch/cat sketch/dog sketch/ox] 24"},
		{"PACS", "{style}/{class}/pic_{i}.png", heldOut},
		{"COVID-19 Radiography", "{class}/images/{class}-{i}.png + {class}/masks/{class}-{i}.png=mask", heldOut},
		{"Chest X-ray", "chest_xray/{split}/{class}/{i}.png + chest_xray/chest_xray/{split}/{class}/{i}.png", divided},
		{"Fruits-360", "Training/{class}/{i}_100.png + Test/{class}/9{i}_100.png + test-multiple_fruits/m{i}.png=other", twice},
		{"Stanford Cars as CSV", "cars_train/{i}.png + cars_test/{i}.png + cars_train.csv:file,class:{i}.png,{class} + cars_test.csv:file,class:{i}.png,{class}", twice},
		{"Bee images", "bee_imgs/bee_imgs/b{i}.png + bee_data.csv:file,subspecies,health:b{i}.png,{class},{style}", heldOut},
		{"Fashion products", "images/{i}.png + styles.csv:id,gender,articleType:{i},{style},{class}", heldOut},
		{"labels in names", "faces/{class}_{i}.png", heldOut},
		{"Office-Home lists", "{class}/{i}.png + source_{split}.txt::{class}/{i}.png {letter}", divided},
		{"unpadded IDs", "images/000{i}.png + labels.csv:id,label:{i},{class}", heldOut},
		{"patients", "p{i}/scan.png + patients.csv:patient,finding:p{i},{class}", heldOut},
		{"numbers for folders", "train/{class}/{i}.png + val/v{i}.png + val.txt::v{i}.png {number}", twice},
	}
}

func (m miniature) write(t *testing.T) string {
	return layouttest.WriteLayout(t, strings.ReplaceAll(m.files, " + ", "\n"))
}

// checkClasses compares the class of each image with the one that its pixels stand for.
func checkClasses(t *testing.T, r *layout.Root) {
	t.Helper()
	classes := map[string]string{}
	for i := range 24 {
		classes[string(layouttest.DrawImage(nil, i, ""))] = []string{"cat", "dog", "ox"}[i%3]
	}
	entries, _ := r.Select(data.All) // it has been counted
	for _, e := range entries {
		want, ok := classes[string(datatest.ReadFile(t, r.Path(e.Name)))]
		if got := path.Base(r.Classes()[e.Label]); ok && got != want {
			t.Errorf("%s has the class %s, want %s", e.Name, got, want)
		}
	}
}

func TestStandardLayoutsNeedNoOption(t *testing.T) {
	for _, m := range listStandardMiniatures() {
		t.Run(m.name, func(t *testing.T) {
			r := layouttest.MustOpen(t, m.write(t), "")
			if got := layouttest.DescribeCounts(r); got != m.want {
				t.Errorf("got %s, want %s", got, m.want)
			}
			checkClasses(t, r)
		})
	}
}

func TestOtherLayoutsStopAndOfferWhatIsMeant(t *testing.T) {
	for _, m := range listMiniaturesWithAQuestion() {
		t.Run(m.name, func(t *testing.T) {
			dir := m.write(t)
			if _, err := layout.Open(t.Context(), dir, reading.Options{}); !errors.Is(err, data.ErrData) {
				t.Fatalf("got %v, want a question", err)
			}
			checkClasses(t, layouttest.OpenWithOutcome(t, dir, m.want))
		})
	}
}

func TestTestClassThatTrainingLacksIsAnError(t *testing.T) {
	dir := layouttest.WriteLayout(t, "{split}/{class}/{i}.png\ntest/cat/{i}.png\ntest/oxen/{i}.png")
	_, err := layout.Open(t.Context(), dir, reading.Options{})
	datatest.WantError(t, err, "oxen", "--filter")
}

func TestCommandOfAnAnswerWritesItsDescription(t *testing.T) {
	dir := layouttest.WriteLayout(t, "p{i}/scan.png\nit's.csv:patient,finding:p{i},{class}")
	_, err := layout.Open(t.Context(), dir, reading.Options{})
	propose.CompleteQuestion(t.Context(), dir, reading.Options{}, err)
	command := regexp.MustCompile(`printf .*dataset\.yaml'?`).FindString(fmt.Sprint(err))
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
	checkClasses(t, layouttest.MustOpen(t, dir, ""))
}
