package report

import (
	"bytes"
	"errors"
	"flag"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/html"
)

var update = flag.Bool("update", false, "rewrite the golden file")

// testTime returns the date of test reports.
func testTime() time.Time { return time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC) }

// copyTestRun copies testdata/run to a temporary directory named as by mp train.
func copyTestRun(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "20260102-030000-scenenet")
	if err := os.CopyFS(dir, os.DirFS(filepath.Join("testdata", "run"))); err != nil {
		t.Fatal(err)
	}
	return dir
}

// replaceInFile replaces all occurrences of old in a file, and fails if there are none.
func replaceInFile(t *testing.T, path, old, replacement string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(text), old) {
		t.Fatalf("%s does not contain %q", path, old)
	}
	if err := os.WriteFile(path, []byte(strings.ReplaceAll(string(text), old, replacement)), 0o644); err != nil {
		t.Fatal(err)
	}
}

// documentOf builds the report of the given runs.
func documentOf(t *testing.T, dirs ...string) *Document {
	t.Helper()
	r := Request{Created: testTime(), Portable: true, Machine: []Fact{{"program", "mp of a test"}}}
	for _, d := range dirs {
		r.Runs = append(r.Runs, Input{Directory: d, Command: "mp train miniplaces --model scenenet"})
	}
	d, _, err := Make(r)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// textOf returns the visible text of an HTML page, one line per block, with alt text in place of
// images.
func textOf(t *testing.T, page string) string {
	t.Helper()
	var b strings.Builder
	skip := 0
	for z := html.NewTokenizer(strings.NewReader(page)); ; {
		switch z.Next() {
		case html.ErrorToken:
			if z.Err() != io.EOF {
				t.Fatal(z.Err())
			}
			var lines []string
			for line := range strings.SplitSeq(b.String(), "\n") {
				if line = strings.Join(strings.Fields(line), " "); line != "" && line != "|" {
					lines = append(lines, strings.TrimSuffix(line, " |"))
				}
			}
			return strings.Join(lines, "\n") + "\n"
		case html.TextToken:
			if skip == 0 {
				b.WriteString(string(z.Text()))
			}
		case html.StartTagToken, html.SelfClosingTagToken:
			tag := z.Token()
			switch tag.Data {
			case "style", "title":
				skip++
			case "svg":
				skip++
				b.WriteString("\n[" + attribute(tag, "aria-label") + "]\n")
			case "img":
				b.WriteString("\n[" + attribute(tag, "alt") + "]\n")
			case "h1", "h2", "h3", "h4":
				b.WriteString("\n" + strings.Repeat("#", int(tag.Data[1]-'0')) + " ")
			}
		case html.EndTagToken:
			switch tag := z.Token(); tag.Data {
			case "style", "title", "svg":
				skip--
			case "td", "th":
				b.WriteString(" | ")
			case "p", "li", "tr", "caption", "figcaption", "dt", "dd", "h1", "h2", "h3", "h4":
				b.WriteString("\n")
			}
		}
	}
}

func attribute(tag html.Token, name string) string {
	for _, a := range tag.Attr {
		if a.Key == name {
			return a.Val
		}
	}
	return ""
}

func htmlOf(t *testing.T, d *Document) string {
	t.Helper()
	var b bytes.Buffer
	if err := d.HTML(&b); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func TestGoldenText(t *testing.T) {
	got := textOf(t, htmlOf(t, documentOf(t, copyTestRun(t))))
	golden := filepath.Join("testdata", "run.txt")
	if *update {
		if err := os.WriteFile(golden, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		g, w := strings.Split(got, "\n"), strings.Split(string(want), "\n")
		for i := range min(len(g), len(w)) {
			if g[i] != w[i] {
				t.Fatalf("line %d:\ngot  %s\nwant %s\n(go test -update rewrites the golden file)", i+1, g[i], w[i])
			}
		}
		t.Fatalf("got %d lines, want %d", len(g), len(w))
	}
}

// The page loads no external resources, and its images and tables are labelled.
func TestPageIsSelfContained(t *testing.T) {
	page := htmlOf(t, documentOf(t, copyTestRun(t)))
	for z := html.NewTokenizer(strings.NewReader(page)); ; {
		kind := z.Next()
		if kind == html.ErrorToken {
			break
		}
		tag := z.Token()
		if kind != html.StartTagToken && kind != html.SelfClosingTagToken {
			continue
		}
		for _, name := range []string{"src", "href"} {
			if v := attribute(tag, name); v != "" && !strings.HasPrefix(v, "data:image/") && !strings.HasPrefix(v, "#") {
				t.Errorf("<%s> loads %.60s", tag.Data, v)
			}
		}
		if tag.Data == "img" && attribute(tag, "alt") == "" {
			t.Errorf("an image without an alternative text")
		}
	}
	if tables, captions := strings.Count(page, "<table"), strings.Count(page, "<caption>"); tables < 5 || tables != captions {
		t.Errorf("%d tables with %d captions", tables, captions)
	}
	if strings.Contains(page, "ZgotmplZ") {
		t.Error("the template rejected an unsafe value")
	}
}

// A report is generated in both formats despite missing or corrupt files. It names them, and the
// commands that produce missing results.
func TestIncompleteRuns(t *testing.T) {
	cut := func(t *testing.T, path string) {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, text[:len(text)-30], 0o644); err != nil {
			t.Fatal(err)
		}
	}
	remove := func(t *testing.T, path string) {
		if err := os.RemoveAll(path); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		name   string
		damage func(t *testing.T, dir string)
		want   []string
	}{
		{"no metrics", func(t *testing.T, dir string) { remove(t, filepath.Join(dir, "metrics.jsonl")) },
			[]string{"No epoch is recorded", "no validation is recorded", "as evaluated for this report"}},
		{"no events", func(t *testing.T, dir string) { remove(t, filepath.Join(dir, "events.jsonl")) },
			[]string{"Training and validation by epoch"}},
		{"no job", func(t *testing.T, dir string) { remove(t, filepath.Join(dir, "job.yaml")) },
			[]string{"There is no job.yaml", "The run's options are unknown"}},
		{"a damaged job", func(t *testing.T, dir string) {
			replaceInFile(t, filepath.Join(dir, "job.yaml"), "seed: 7", "seed: [7")
		}, []string{"job.yaml cannot be read"}},
		{"a half-written last line", func(t *testing.T, dir string) { cut(t, filepath.Join(dir, "metrics.jsonl")) },
			[]string{"Skipped the last line of metrics.jsonl", "22.50 % top-1"}},
		{"a damaged line", func(t *testing.T, dir string) {
			replaceInFile(t, filepath.Join(dir, "metrics.jsonl"), `"update":20,"images"`, `"update":20,images`)
		}, []string{"Skipped 1 line of metrics.jsonl that cannot be parsed, starting at line 4"}},
		{"nothing computed", func(t *testing.T, dir string) { remove(t, filepath.Join(dir, "report")) },
			[]string{"No confusion matrix", "No saliency maps"}},
		{"nothing computed for the course", func(t *testing.T, dir string) {
			remove(t, filepath.Join(dir, "report"))
			replaceInFile(t, filepath.Join(dir, "job.yaml"), "recipe: best", "recipe: course")
		}, []string{"No attack results: run mp attack runs/20260102-030000-scenenet --attack course.", "No discussion", "Missing results"}},
		{"a damaged evaluation", func(t *testing.T, dir string) {
			replaceInFile(t, filepath.Join(dir, "report", "evaluation.json"), `"true": 3`, `"true": 4`)
		}, []string{"report/evaluation.json: confusion matrix cell (4,", "No confusion matrix"}},
		{"a truncated image", func(t *testing.T, dir string) { cut(t, filepath.Join(dir, "report", "attack", "pgd.png")) },
			[]string{"Skipped image report/attack/pgd.png", "Accuracy under attack"}},
		{"not an image", func(t *testing.T, dir string) {
			if err := os.WriteFile(filepath.Join(dir, "report", "attack", "pgd.png"), []byte("hello"), 0o644); err != nil {
				t.Fatal(err)
			}
		}, []string{"it is neither PNG nor JPEG"}},
		{"an image outside the run", func(t *testing.T, dir string) {
			replaceInFile(t, filepath.Join(dir, "report", "saliency.json"), "pictures/0123456789ab/look-01.png", "../../../../etc/passwd")
		}, []string{"it is outside the run directory"}},
		{"NaN loss", func(t *testing.T, dir string) {
			replaceInFile(t, filepath.Join(dir, "metrics.jsonl"), `"loss":3.2`, `"loss":null`)
		}, []string{"Training and validation by epoch"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := copyTestRun(t)
			c.damage(t, dir)
			d := documentOf(t, dir)
			text := textOf(t, htmlOf(t, d))
			for _, want := range c.want {
				if !strings.Contains(text, want) {
					t.Errorf("no %q in\n%s", want, text)
				}
			}
			var b bytes.Buffer
			if err := d.PDF(&b); err != nil {
				t.Error(err)
			}
		})
	}
}

// Only course work gets the course's requirements and reference results.
func TestReportContainsOnlyItsRuns(t *testing.T) {
	for recipe, want := range map[string]bool{"best": false, "course": true} {
		runs := []string{copyRunWithOption(t, "recipe: best", "recipe: "+recipe), copyRunWithOption(t, "model: scenenet", "model: resnet18")}
		for _, dir := range runs {
			if err := os.RemoveAll(filepath.Join(dir, "report", "attack")); err != nil {
				t.Fatal(err)
			}
		}
		text := textOf(t, htmlOf(t, documentOf(t, runs...)))
		for _, part := range []string{"Missing results", "Adversarial robustness", "No discussion", "On all of MiniPlaces"} {
			if strings.Contains(text, part) != want {
				t.Errorf("recipe %s: the report has %q: got %t", recipe, part, !want)
			}
		}
	}
}

// A worker gets a new ID when the run is resumed.
func TestResumedWorkerCountsOnce(t *testing.T) {
	dir := copyTestRun(t)
	path := filepath.Join(dir, "events.jsonl")
	events, _ := os.ReadFile(path)
	const resumed = `{"time":"2026-01-02T04:00:00Z","kind":"view","view":{"members":[{"worker":77}]}}
{"time":"2026-01-02T04:00:01Z","kind":"worker","worker":{"worker":77}}
`
	if err := os.WriteFile(path, append(events, resumed...), 0o644); err != nil {
		t.Fatal(err)
	}
	if text := textOf(t, htmlOf(t, documentOf(t, dir))); !strings.Contains(text, "Trained by 1 worker.") {
		t.Errorf("want one worker in\n%s", text)
	}
}

// A path that is not a run is named in the error and in the report of the other runs.
func TestInvalidRunPaths(t *testing.T) {
	good, empty, file := copyTestRun(t), t.TempDir(), filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{empty: "is not a run directory: it has no job.yaml, metrics.jsonl or events.jsonl",
		file: "is a file; expected a run directory", filepath.Join(empty, "x"): "no such directory"} {
		d, runs, err := Make(Request{Runs: []Input{{Directory: path}}, Created: testTime()})
		isConfigErr := errors.Is(err, ErrConfig) && strings.Contains(err.Error(), want)
		if d != nil || len(runs) > 0 || !isConfigErr {
			t.Errorf("alone: got %v, %v; want ErrConfig and %q", d, err, want)
		}
		d, runs, err = Make(Request{Runs: []Input{{Directory: path}, {Directory: good}}, Created: testTime()})
		if d == nil || len(runs) != 1 || !errors.Is(err, ErrConfig) {
			t.Fatalf("with a valid run: got %v, %v", d, err)
		}
		if text := textOf(t, htmlOf(t, d)); !strings.Contains(text, want) || !strings.Contains(text, "22.50 % top-1") {
			t.Errorf("with a valid run: no %q in\n%s", want, text)
		}
	}
	if _, _, err := Make(Request{}); !errors.Is(err, ErrConfig) {
		t.Errorf("no run: got %v", err)
	}
}
