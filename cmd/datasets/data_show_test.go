package datasets

import (
	"encoding/json"
	"image/png"
	"os"
	"path/filepath"
	"testing"

	"mp/data/preview"
	"mp/internal/exitcode"
	"mp/test/cmdtest"
)

func TestDataShow(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "set")
	cmdtest.RunData(t, exitcode.Done, "synth", dir, "--classes", "3", "--train-images", "30", "--val-images", "6")
	sheet := filepath.Join(t.TempDir(), "sheet.png")
	out, _ := cmdtest.RunData(t, exitcode.Done, "show", dir, "--class", "synth_001", "--images", "4", "--out", sheet, "--json")
	var shown preview.Result
	if err := json.Unmarshal([]byte(out), &shown); err != nil || shown.File != sheet || len(shown.Images) != 4 || shown.Recipe != "none" {
		t.Fatalf("got %s, %v", out, err)
	}
	for _, image := range shown.Images {
		if image.Class != "synth 001" {
			t.Errorf("got an image of class %q, want synth 001", image.Class)
		}
	}
	out, _ = cmdtest.RunData(t, exitcode.Done, "show", dir, "--batch", "1", "--batch-size", "10", "--recipe", "strong", "--draws", "--image-size", "64", "--out", sheet)
	cmdtest.WantAll(t, out, sheet+": 10 images from")
	f, err := os.Open(sheet)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if m, err := png.Decode(f); err != nil || m.Bounds().Dx() < 8*64 {
		t.Errorf("the sheet cannot be read: %v", err)
	}
	for _, bad := range []struct {
		args []string
		want string
	}{
		{[]string{"--class", "synth_9"}, `unknown class "synth_9"`},
		{[]string{"--class", "synth_001", "--batch", "0"}, "cannot be used together"},
		{[]string{"--batch", "3", "--batch-size", "10"}, "must be 0 to 2"},
		{[]string{"--recipe", "worst"}, `unknown augmentation "worst"`},
		{[]string{"--split", "dev"}, "must be train, val or test"},
		{[]string{"--zoom", "0"}, "--zoom 1 to 8"},
	} {
		_, errs := cmdtest.RunData(t, exitcode.BadInput, append([]string{"show", dir, "--out", sheet + ".none"}, bad.args...)...)
		cmdtest.WantAll(t, errs, bad.want)
		if _, err := os.Stat(sheet + ".none"); err == nil {
			t.Fatalf("%v: a sheet was written", bad.args)
		}
	}
}
