package report

import (
	"archive/zip"
	"bytes"
	"io"
	"path"
	"strings"
	"testing"
	"testing/fstest"
)

// A bundle holds the source, the report in both formats and the results, but no data, logs, models
// or local paths.
func TestBundle(t *testing.T) {
	dir := copyRunWithOption(t, "data: miniplaces", "data: /elsewhere/miniplaces")
	input := Input{Directory: dir, Command: "mp train /elsewhere/miniplaces --seed 7",
		Warnings: []string{"Nothing was found in " + dir + "/checkpoints."}}
	d, runs, err := Make(Request{Runs: []Input{input}, Created: testTime(), Portable: true})
	if err != nil {
		t.Fatal(err)
	}
	file := &fstest.MapFile{Data: []byte("package x\n")}
	code := fstest.MapFS{}
	keep := []string{"go.mod", "main.go", "report/report.go", "report/page.css", "ops/csrc/ops.cc", "model/testdata/simplenet.json",
		".ci/run", "Makefile", "README.md", "report/testdata/run/metrics.jsonl.md"}
	for _, name := range append([]string{
		".git/config", "build/lib/x.go", "train.pack", "train.txt", "categories.txt", "images/a.txt",
		"runs/r/metrics.jsonl", "runs/r/job.yaml", "mine/metrics.jsonl", "mine/job.yaml",
		"model.safetensors", "simplenet.pth.tar", "worker.log", "mp", "picture.jpg", "miniplaces/val.txt",
		"write-up/report.html", "write-up/report.pdf",
	}, keep...) {
		code[name] = file
	}
	code["big.json"] = &fstest.MapFile{Data: make([]byte, maxSourceBytes+1)}
	var b bytes.Buffer
	if err := (Bundle{Code: code, Document: d, Runs: runs, Created: testTime()}).Write(&b); err != nil {
		t.Fatal(err)
	}
	z, err := zip.NewReader(bytes.NewReader(b.Bytes()), int64(b.Len()))
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]bool{}
	for _, f := range z.File {
		isRelative := !path.IsAbs(f.Name) && path.Clean(f.Name) == f.Name && !strings.HasPrefix(f.Name, "..")
		if got[f.Name] || !isRelative {
			t.Errorf("%s: twice or not a relative path", f.Name)
		}
		got[f.Name] = true
		r, err := f.Open()
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(r)
		if err != nil || len(text) == 0 {
			t.Errorf("%s: %d bytes, %v", f.Name, len(text), err)
		}
		if strings.Contains(string(text), path.Dir(dir)) || strings.Contains(string(text), "/elsewhere") {
			t.Errorf("%s contains a local path", f.Name)
		}
	}
	want := []string{"writeup/report.pdf", "writeup/report.html", "results/scenenet/job.yaml", "results/scenenet/epochs.csv",
		"results/scenenet/confusion.csv", "results/scenenet/evaluation.json", "results/scenenet/attack.json",
		"results/scenenet/top1.png", "results/scenenet/loss.png", "results/scenenet/attack-1-pgd.png"}
	for _, name := range keep {
		want = append(want, "code/"+name)
	}
	for _, name := range want {
		if !got[name] {
			t.Errorf("no %s", name)
		}
		delete(got, name)
	}
	for name := range got {
		t.Errorf("unexpected file %s", name)
	}
}

// A run of a built-in model has no source to bundle.
func TestExcludedFoldersWithProgramsAreReported(t *testing.T) {
	code := fstest.MapFS{"runs/sweep.py": {}, "checkpoints/best.json": {}, "venv/site.py": {}, "plots.m": {}}
	var used, skipped []string
	err := walkSources(code, func(name, _ string) { skipped = append(skipped, name) }, func(name string) error {
		used = append(used, name)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := strings.Join(used, " ")+"; "+strings.Join(skipped, " "), "plots.m; runs"; got != want {
		t.Errorf("used; skipped: got %q, want %q", got, want)
	}
}

func TestBundleWithoutSource(t *testing.T) {
	d, runs, err := Make(Request{Runs: []Input{{Directory: copyTestRun(t)}}, Created: testTime()})
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if err := (Bundle{Document: d, Runs: runs}).Write(&b); err != nil {
		t.Fatal(err)
	}
	z, err := zip.NewReader(bytes.NewReader(b.Bytes()), int64(b.Len()))
	if err != nil || len(z.File) < 4 {
		t.Fatalf("%d files, %v", len(z.File), err)
	}
	for _, f := range z.File {
		if strings.HasPrefix(f.Name, "code/") {
			t.Errorf("%s is in a bundle without source", f.Name)
		}
	}
	for name, want := range map[string]bool{"a.pack": false, "net.py": true, "runs/r/metrics.jsonl": false} {
		if got := HasSource(fstest.MapFS{name: {}}); got != want {
			t.Errorf("a folder with %s has source: %t, want %t", name, got, want)
		}
	}
}
