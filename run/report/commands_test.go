package report

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"
)

// A shell reads every path in a suggested command as one literal word.
func TestSuggestedCommandsCanBePasted(t *testing.T) {
	for _, name := range []string{"my photos", "ann's  $HOME `id`; *", "-photos"} {
		dir := filepath.Join(t.TempDir(), "runs of "+name)
		if err := os.Rename(copyTestRun(t), dir); err != nil {
			t.Fatal(err)
		}
		replaceInFile(t, filepath.Join(dir, "job.yaml"), "miniplaces", strconv.Quote(name))
		replaceInFile(t, filepath.Join(dir, "job.yaml"), "recipe: best", "recipe: course")
		if err := os.RemoveAll(filepath.Join(dir, "report")); err != nil {
			t.Fatal(err)
		}
		d, _, err := Make(Request{Runs: []Input{{Directory: dir}}, Created: testTime()})
		if err != nil {
			t.Fatal(err)
		}
		var lines []string
		for _, section := range d.Sections {
			for _, block := range section.Blocks {
				switch b := block.(type) {
				case Code:
					lines = append(lines, strings.Split(b.Text, "\n")...)
				case Note:
					for _, s := range b.Spans {
						lines = append(lines, s.Text)
					}
				}
			}
		}
		lines = slices.DeleteFunc(lines, func(l string) bool { return !strings.HasPrefix(l, "mp ") })
		if len(lines) < 6 {
			t.Fatalf("%s: got commands %q, want at least 6", name, lines)
		}
		for _, line := range lines {
			out, err := exec.Command("sh", "-c", `printf '%s\n' `+line).Output()
			words := strings.Split(string(out), "\n")
			hasRunPath := slices.Contains(words, dir) || slices.Contains(words, filepath.Join(dir, "job.yaml"))
			if err != nil || !hasRunPath {
				t.Errorf("%s: got words %q, %v; want the run directory", line, words, err)
				continue
			}
			takesDataset := words[1] == "evaluate"
			if takesDataset && (filepath.Clean(words[2]) != name || words[2][0] == '-') {
				t.Errorf("%s: got dataset %q, want %q", line, words[2], name)
			}
		}
	}
}

func TestBundleReportsSkippedSources(t *testing.T) {
	var skipped []string
	b := Bundle{Document: documentOf(t, copyTestRun(t)), Created: testTime(), Skipped: func(name, _ string) {
		skipped = append(skipped,
			name)
	}, Code: fstest.MapFS{
		"small.py": {}, "large.py": {Data: make([]byte, maxSourceBytes+1)}, "link.py": {Mode: os.ModeSymlink}, "photo.jpg": {},
	}}
	if err := b.Write(io.Discard); err != nil || !slices.Equal(skipped, []string{"large.py", "link.py"}) {
		t.Errorf("got %q, %v; want large.py and link.py", skipped, err)
	}
}
