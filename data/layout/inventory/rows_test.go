package inventory_test

import (
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

func TestTablesAfterEverydayEdits(t *testing.T) {
	const rows = ":file,label:v{i}.png,{class}"
	for name, c := range map[string]struct {
		layout string
		want   string
	}{
		"labels of np.savetxt": {layout: "images/v{i}.png\nlabels.csv:file,label:v{i}.png,{bit}.000000000000000000e+00", want: "[0 1] 24"},
		"a backup copy":        {layout: "images/v{i}.png\nlabels.csv" + rows + "\nlabels_backup.csv" + rows, want: "[cat dog ox] 24"},
		"a test folder was added": {
			layout: "images/v{i}.png\ntest/v{i}.png=other\nlabels.csv" + rows + "\ntest.csv:file,label:v{i}.png,{wrong}", want: "[cat dog ox] 24 24",
		},
		"a test folder was removed": {
			layout: "train/v{i}.png\ntrain/w{i}.png=other\ntrain.csv" + rows + "\ntrain.csv:file,label:w{i}.png,{class}\ntest.csv:file,label:v{i}.png,{wrong}",
			want:   "[cat dog ox] 48",
		},
		"a folder of rejects": {
			layout: "images/v{i}.png\nimages/_trash/w{i}.png=other\nlabels.csv" + rows + "\nlabels.csv:file,label:w{i}.png,{class}",
			want:   "[cat dog ox] 24",
		},
	} {
		t.Run(name, func(t *testing.T) {
			layouttest.OpenWithOutcome(t, layouttest.WriteLayout(t, c.layout), c.want)
		})
	}
}

func TestNoAnswerPutsTrainingLabelsOnTestImages(t *testing.T) {
	dir := layouttest.WriteLayout(t, "images/train/{i}.png\nimages/test/{i}.png=other\ntrain.csv:file,label:{i}.png,{class}")
	datatest.WriteFile(t, dir, "dataset.yaml", []byte("train:\n  images: images\n  labels: train.csv\n"))
	_, err := layout.Open(t.Context(), dir, reading.Options{})
	datatest.WantError(t, err, "folder2!=test")
	if strings.Contains(err.Error(), "!=train") {
		t.Errorf("got %v, want no answer that leaves out the training images", err)
	}
}
