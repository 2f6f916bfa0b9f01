package detect_test

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/naming"
	"mp/data/layout/propose"
	"mp/data/layout/reading"
)

// TestCustomLayouts covers layouts that users create. If wantErr is set, Open must fail with that
// text unless the fixture's choices are passed.
func TestCustomLayouts(t *testing.T) {
	for name, c := range map[string]struct {
		wantErr string
		add     func(m *layouttest.Fixture, s layouttest.Sample)
	}{
		"train and eval": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage(s.TwoWay, s.Class, "%s/%s/%d.jpg", strings.Replace(s.TwoWay, "val", "eval", 1), s.Class, s.I)
		}},
		"doubled folders": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage(s.TwoWay, s.Class, "%s_set/%[1]s_set/%s/%d.jpg", strings.Replace(s.TrainOrTest, "train", "training", 1), s.Class, s.I)
		}},
		"splits in classes": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage(s.ThreeWay, s.Class, "%s/%s/%d.jpg", s.Class, s.ThreeWay, s.I)
		}},
		"classes named like splits": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			class := []string{"bullet_train", "test_tube", "car", "train", "test_card"}[s.I%5]
			m.AddImage("any", class, "%s/%d.jpg", class, s.I)
		}},
		"class folders by year": {"--labels folders", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.Labels = reading.ByFolders
			m.AddImage("any", s.Class, "%s/202%d/%d.jpg", s.Class, s.I%2, s.I)
		}},
		"class folders with captions and sizes": {"--labels folders", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.Labels = reading.ByFolders
			m.AddImage("any", s.Class, "%s/%d.jpg", s.Class, s.I)
			m.AddRow("metadata.csv", "file_name,text", "%s/%d.jpg,photo %[2]d", s.Class, s.I)
			m.AddRow("images.csv", "file,width,height", "%s/%d.jpg,640,48%[2]d", s.Class, s.I)
			m.Files["labels.txt"] = "cat\ndog\nox\n"
		}},
		"class folders with a list of validation images": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage(s.TwoWay, s.Class, "%s/%d.jpg", s.Class, s.I)
			if s.TwoWay == "val" {
				m.AddRow("val.txt", "", "%s/%d.jpg %d", s.Class, s.I, s.C)
			}
		}},
		"class folders with a table of splits": {"--split-column splits.csv:split", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.SplitColumn = "splits.csv:split"
			m.AddImage(s.ThreeWay, s.Class, "images/%s/%d.jpg", s.Class, s.I)
			m.AddRow("splits.csv", "file,split", "%d.jpg,%s", s.I, s.ThreeWay)
		}},
		"indices named by a file": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("train", s.Class, "train/%s/%d.jpg", s.Class, s.I)
			m.AddImage("val", s.Class, "val/%d.jpg", s.I)
			m.AddRow("val.txt", "", "%d.jpg %d", s.I, 3-s.C)
			m.Files["classes.txt"] = "OX\nDog\ncat\n"
		}},
		"one table next to split folders": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage(s.ThreeWay, s.Class, "%s/%d.jpg", s.ThreeWay, s.I)
			m.AddRow("labels.csv", "", "%d.jpg,%s", s.I, s.Class)
		}},
		"one table and lists of splits": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage(s.ThreeWay, s.Class, "images/%d.jpg", s.I)
			m.AddRow("labels.csv", "file,label", "%d.jpg,%s", s.I, s.Class)
			m.AddRow("splits/"+s.ThreeWay+".txt", "", "%d", s.I)
		}},
		"a table in each split": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			for split, folder := range map[string]string{"train": "train", "val": "test"} {
				m.AddImage(split, s.Class, "%s/images/%d.jpg", folder, s.I)
				m.AddRow(folder+"/metadata.csv", "file_name,label", "images/%d.jpg,%s", s.I, s.Class)
			}
		}},
		"validation rows in the training folder": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage(s.TwoWay, s.Class, "train/%d.jpg", s.I)
			m.AddImage("test", "?", "test/t%d.jpg", s.I)
			m.AddRow(s.TwoWay+".csv", "id,label", "%d,%s", s.I, s.Class)
		}},
		"pandas index": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("any", s.Class, "images/%d.png", s.I)
			m.AddRow("train.csv", ",id,label", "%d,%d,%s", s.I%36+1, s.I, s.Class)
		}},
		"numeric labels and names": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("any", fmt.Sprint(s.C), "%d.png", s.I-1)
			m.AddRow("labels.csv", "", "%d,%d", s.C, s.I-1)
		}},
		"holdout": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage(s.ThreeWay, s.Class, "%d.png", s.I)
			m.AddRow("labels.csv", "file,label,part", "%d.png,%s,%s", s.I, s.Class, strings.Replace(s.ThreeWay, "test", "Holdout", 1))
		}},
		"split column and repeated names": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			for _, split := range []string{"train", "val"} {
				m.AddImage(split, s.Class, "%s/%d.png", split, s.I)
				m.AddRow("labels.csv", "file,label,split", "%d.png,%s,%s", s.I, s.Class, split)
			}
		}},
		"JSON object": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("any", s.Class, "photos/%d.jpg", s.I)
			member := fmt.Sprintf("%s\n\"%d.jpg\": %q\n}", map[bool]string{true: ","}[s.I > 1], s.I, s.Class)
			m.Files["labels.json"] = strings.Replace(cmp.Or(m.Files["labels.json"], "{\n}"), "\n}", member, 1)
		}},
		"labels with spaces": {"--labels list.txt", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.Labels = "list.txt"
			class := strings.Replace(s.Class, "dog", "hot dog", 1)
			m.AddImage("any", class, "my %d.jpg", s.I)
			m.AddRow("list.txt", "", "my %d.jpg %s", s.I, class)
		}},
		"a table for numbered folders": {"--labels labels.csv", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.Labels = "labels.csv"
			m.AddImage("any", s.Class, "day%d/%d.jpg", s.I%2, s.I)
			m.AddRow("labels.csv", "file,label", "%d.jpg,%s", s.I, s.Class)
		}},
		"YOLO's dataset.yaml": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("any", s.Class, "%s/%d.jpg", s.Class, s.I)
			m.Files[naming.DescriptionFile] = "train: images\nnames: [cat, dog, ox]\n"
		}},
		"a test table next to class folders": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("train", s.Class, "Train/%s/%d.png", s.Class, s.I)
			m.AddImage("val", s.Class, "Test/%d.png", s.I)
			m.AddRow("Test.csv", "Width,ClassId,Path", "32,%s,Test/%d.png", s.Class, s.I)
		}},
		"a validation table against folders": {"val.csv may provide the labels", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.ValData = "val.csv"
			m.AddImage("train", s.Class, "train/%s/%d.png", s.Class, s.I)
			m.AddImage("val", "cat", "val/%s/%d.png", s.Class, s.I)
			m.AddRow("val.csv", "file,label", "%d.png,cat", s.I)
		}},
		"a second table of labels": {"--labels labels.csv", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.Labels = "labels.csv"
			m.AddImage("any", s.Class, "%d.png", s.I)
			m.AddRow("labels.csv", "file,label", "%d.png,%s", s.I, s.Class)
			m.AddRow("train.csv", "file,label", "%d.png,%d", s.I, s.Cat)
		}},
		"one-hot columns from NumPy": {"", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.AddImage("any", s.Class, "%d.png", s.I)
			m.AddRow("labels.csv", "id,cat,dog,ox", "%d.0,%e,%e,%e", s.I, float64(s.Cat), float64(s.Dog), float64(s.Ox))
		}},
		"several label columns": {"may provide the labels", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.LabelColumn = "DX"
			m.AddImage("any", s.Class, "part_%d/p%d.jpg", s.I%2, s.I)
			m.AddRow("metadata.csv", "image_id,dx,age", "p%d,%s,50", s.I, s.Class)
		}},
		"species and breed": {"--label-column breed", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.LabelColumn = "breed"
			m.AddImage(s.TwoWay, s.Class, "%d.jpg", s.I)
			m.AddRow(s.TwoWay+".csv", "file,species,breed", "%d.jpg,s%d,%s", s.I, s.Cat, s.Class)
		}},
		"two image columns": {"--image-column 2", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices = reading.Choices{ImageColumn: "2", LabelColumn: "3"}
			m.AddImage("any", s.Class, "%d.png", s.I)
			m.AddRow("labels.csv", "", "%d,%d,%s", s.I%36+1, s.I, s.Class)
		}},
		"two tables": {"--labels labels_v2.csv", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.Labels = "labels_v2.csv"
			m.AddImage("any", s.Class, "%d.png", s.I)
			m.AddRow("labels.csv", "", "%d.png,%d", s.I, s.Cat)
			m.AddRow("labels_v2.csv", "", "%d.png,%s", s.I, s.Class)
		}},
		"folders against a table": {"--labels folders", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.Labels = reading.ByFolders
			m.AddImage("any", s.Class, "%s/%d.png", s.Class, s.I)
			m.AddRow("labels.csv", "file,label", "%d.png,%s", s.I, []string{"cat", "dog"}[s.I%2])
		}},
		"a table against folders": {"--labels labels.csv", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.Labels = "labels.csv"
			m.AddImage("any", []string{"indoor", "outdoor"}[s.I%2], "%s/%d.png", s.Class, s.I)
			m.AddRow("labels.csv", "file,label", "%d.png,%s", s.I, []string{"indoor", "outdoor"}[s.I%2])
		}},
		"a stale table": {"none of the listed images exists", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.Labels = reading.ByFolders
			m.AddImage("any", s.Class, "%s/%d.png", s.Class, s.I)
			m.AddRow("labels.csv", "file,label", "old%d.png,%s", s.I, s.Class)
		}},
		"domains": {"--labels parent", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.Labels = reading.ByParent
			m.AddImage("any", s.Class, "%s/%s/%d.png", []string{"photo", "sketch"}[s.I%2], s.Class, s.I)
		}},
		"labels in names": {`--labels '^(.*\pL)[._ -]*\(?\d+\)?\.'`, func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.Labels = `^(.*\pL)[._ -]*\(?\d+\)?\.`
			m.AddImage(s.TwoWay, s.Class, "%s/%s_%d.png", s.TwoWay, s.Class, s.I)
			m.AddImage("test", "?", "test/%d.png", s.I)
		}},
		"an unknown folder next to train": {"--val-data check", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.ValData = "check"
			m.AddImage(s.TwoWay, s.Class, "%s/%s/%d.png", strings.Replace(s.TwoWay, "val", "check", 1), s.Class, s.I)
		}},
		"unlabelled images next to train": {"--filter folder1=train", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.Filter = "folder1=train"
			m.AddImage("any", s.Class, "train/%s/%d.png", s.Class, s.I)
			m.AddImage("", "", "new/%d.png", s.I)
		}},
		"folds": {"val1.txt, val2.txt", func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.ValData = "val2.txt"
			m.AddImage(s.TwoWay, s.Class, "%s/%d.png", s.Class, s.I)
			if s.ThreeWay != "train" {
				m.AddRow(map[string]string{"val": "val2.txt", "test": "val1.txt"}[s.ThreeWay], "", "%s/%d.png", s.Class, s.I)
			}
		}},
		"an unknown split": {`line 4: "later" in column split`, func(m *layouttest.Fixture, s layouttest.Sample) {
			m.Choices.SplitColumn = reading.None
			m.AddImage("any", s.Class, "%d.png", s.I)
			m.AddRow("labels.csv", "file,label,split", "%d.png,%s,%s", s.I, s.Class, strings.Replace(s.ThreeWay, "test", "later", 1))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			m, dir := layouttest.BuildFixture(t, c.add)
			if c.wantErr != "" {
				_, err := layout.Open(t.Context(), dir, reading.Options{})
				propose.CompleteQuestion(t.Context(), dir, reading.Options{}, err)
				datatest.WantError(t, err, c.wantErr)
				if !errors.Is(err, data.ErrData) {
					t.Errorf("error %v is not ErrData", err)
				}
			}
			m.Check(t, dir)
		})
	}
}
