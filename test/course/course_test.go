package course

import (
	"archive/zip"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mp/test/cmdtest"
)

func TestPageCoversTheAssignment(t *testing.T) {
	dir := t.ArtifactDir() // go test -artifacts keeps it
	script, files := readPage(t)
	writeFiles(t, dir, files)
	output := runScript(t, dir, script)
	archive := readArchive(t, filepath.Join(dir, "project.zip"))
	page := archive["writeup/report.html"]

	t.Run("nothing is missing", func(t *testing.T) {
		problem := regexp.MustCompile(`.*([Mm]issing results|class="missing"|class="warning"|matches no section).*`)
		for _, line := range problem.FindAllString(output+page, -1) {
			t.Error(line)
		}
	})
	t.Run("the report has all of the students' text", func(t *testing.T) {
		text := regexp.MustCompile(`<[^>]*>`).ReplaceAllString(page, "")
		for line := range strings.Lines(files["write-up.md"]) {
			if line != "## Authors\n" {
				cmdtest.WantAll(t, text, strings.Trim(line, "#- \n"))
			}
		}
	})
	t.Run("each section has its evidence", func(t *testing.T) { checkSections(t, page) })
	t.Run("the archive has the code and the results", func(t *testing.T) { checkArchivedResults(t, archive) })
	t.Run("the archive has no data, logs, checkpoints or absolute paths", func(t *testing.T) {
		allowed := regexp.MustCompile(`^(code/mynet\.py|writeup/report\.(pdf|html)|results/\w+/[\w-]+\.(json|csv|png|yaml))$`)
		localPath := regexp.MustCompile(regexp.QuoteMeta(dir) + "|" + regexp.QuoteMeta(os.TempDir()) + "/Test")
		for name, content := range archive {
			if !allowed.MatchString(name) {
				t.Errorf("unexpected file %s", name)
			}
			if localPath.MatchString(content) {
				t.Errorf("%s contains an absolute path", name)
			}
		}
	})
	t.Run("TensorBoard has the course's images", func(t *testing.T) {
		events := readEventFiles(t, cmdtest.OnlyMatch(t, filepath.Join(dir, "runs", "*-cnn")))
		for _, tag := range []string{"Image/Org_Image", "Image/Adv_Image", "Image/Image_Atten"} {
			if !regexp.MustCompile(tag + `(?s).{1,64}PNG\r\n`).MatchString(events) {
				t.Errorf("no image with the tag %s", tag)
			}
		}
	})
}

func checkSections(t *testing.T, page string) {
	page = regexp.MustCompile(`src="[^"]*"`).ReplaceAllString(page, "") // keeps failures readable
	for id, evidence := range map[string][]string{
		"convolution": {"12 of 12 shapes pass", "bias gradient", "ownconv compared with libconv", "peak memory", "images per second", "Training loss with"},
		"simplenet":   {"cnn reaches", "% top-5", "Top-1 accuracy by epoch", "Loss by epoch", "Learning rate by update"},
		"transformer": {"vit compared with cnn", "adamw", "Top-1 accuracy by epoch"},
		"own-design":  {"mynet compared with resnet", "training top-1", "Loss by epoch", "resnet was initialized from"},
		"looking":     {"Maps from mp explain"},
		"attacks":     {"Images of cnn before and after course", "under attack of cnn by steps", "under attack of cnn by eps"},
		"robustness":  {"<td>4/255 at 128 px</td><td>cnn</td>", "<td>4/255 at 128 px</td><td>robust</td>", "pgd at eps 4/255"},
	} {
		t.Run(id, func(t *testing.T) {
			_, section, _ := strings.Cut(page, `<h2 id="`+id+`"`)
			section, _, _ = strings.Cut(section, "<h2 ")
			cmdtest.WantAll(t, section, evidence...)
		})
	}
	if confounders := regexp.MustCompile(`ownconv and libconv also differ.*`).FindString(page); confounders != "" {
		t.Error(confounders)
	}
}

func checkArchivedResults(t *testing.T, archive map[string]string) {
	for name, want := range map[string]string{
		"code/mynet.py":                   "export(",
		"writeup/report.pdf":              "%PDF",
		"results/cnn/attack.json":         `"curve": [`,
		"results/cnn/attack-1-course.png": "PNG",
		"results/cnn/evaluate.json":       `"top5"`,
		"results/cnn/explain-1-1.png":     "PNG",
		"results/ownconv/bench-conv.json": `"bias_grad"`,
		"results/robust/attack.json":      `"pgd"`,
		"results/mynet/epochs.csv":        "train_loss",
		"results/resnet/top1.png":         "PNG",
		"results/vit/job.yaml":            "simplevit",
	} {
		if !strings.Contains(archive[name], want) {
			t.Errorf("no %q in %s", want, name)
		}
	}
}

func readArchive(t *testing.T, path string) map[string]string {
	t.Helper()
	archive, err := zip.OpenReader(path)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()

	files := map[string]string{}
	for _, f := range archive.File {
		content, err := fs.ReadFile(archive, f.Name)
		if err != nil {
			t.Fatal(err)
		}
		files[f.Name] = string(content)
	}
	return files
}

func readEventFiles(t *testing.T, run string) (events string) {
	t.Helper()
	err := filepath.WalkDir(run, func(path string, _ fs.DirEntry, err error) error {
		if strings.Contains(filepath.Base(path), "tfevents") {
			events += readFile(t, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return events
}
