package layout

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
)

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
