package reporting

import (
	"archive/zip"
	"bytes"
	"html"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"mp/app/eval"
	"mp/internal/bounded"
	"mp/internal/fspath"
	"mp/internal/outputs"
	"mp/internal/rundir"
)

// The documents in a report's directory.
const (
	htmlFile = "report.html"
	pdfFile  = "report.pdf"
)

// listParts returns the documents and tables at these paths in a report's directory.
func listParts(paths ...string) outputs.Parts {
	const epochColumns = `epoch,train_loss,train_top1,train_top5,train_seconds,images_per_second,val_loss,val_top1,val_top5,robust_top1`
	kinds := outputs.Parts{
		htmlFile:               outputs.Text("a report from mp", `(?is)\s*<!doctype html>.*? · mp report</title>`),
		pdfFile:                {Name: "a report from mp", Matches: isReportPDF},
		rundir.EpochsFile:      outputs.Table("a table of epochs", epochColumns),
		rundir.ConfusionFile:   eval.ConfusionKind(),
		rundir.PredictionsFile: outputs.Table("a report's table of predictions", `image,class,predicted,right,in_top5,probability,loss`),
	}
	parts := outputs.Parts{}
	for _, path := range paths {
		parts[path] = kinds[filepath.Base(path)]
	}
	return parts
}

// listPlannedParts returns the files that the report is expected to have. Which cached evaluations are current is known only later.
func (o Options) listPlannedParts() outputs.Parts {
	tables := listParts(rundir.EpochsFile, rundir.ConfusionFile, rundir.PredictionsFile)
	if o.NoCompute {
		tables = listParts(rundir.EpochsFile)
	}
	parts := listParts(htmlFile, pdfFile)
	for _, run := range o.Runs {
		parts.Add(locateTables(run, len(o.Runs)), tables)
	}
	return parts
}

// listEarlierParts returns the tables that the report in out may have: its own, and those in the folders of its runs.
func listEarlierParts(out string) outputs.Parts {
	const maxPageBytes = 1 << 30
	if !listParts(htmlFile)[htmlFile].Describes(filepath.Join(out, htmlFile)) {
		return nil
	}
	page, _ := bounded.ReadFile(filepath.Join(out, htmlFile), maxPageBytes)
	entries, _ := os.ReadDir(out)

	tables := listParts(rundir.EpochsFile, rundir.ConfusionFile, rundir.PredictionsFile)
	parts := maps.Clone(tables)
	for _, entry := range entries {
		isOtherReport := fspath.Exists(filepath.Join(out, entry.Name(), htmlFile))
		if entry.IsDir() && !isOtherReport && namesRun(page, entry.Name()) {
			parts.Add(entry.Name(), tables)
		}
	}
	if rundir.Is(filepath.Dir(outputs.Follow(out))) { // the table is also the cache of that run's evaluation
		delete(parts, rundir.PredictionsFile)
	}
	return parts
}

// namesRun reports whether one of the commands on a page has a run directory with this name as its argument.
func namesRun(page []byte, name string) bool {
	command := regexp.MustCompile(`mp \w+ (?:[^\n<]*[/ '])?` + regexp.QuoteMeta(name) + `(?:[/ '\n<]|$)`)
	return command.MatchString(html.UnescapeString(string(page)))
}

// isReportPDF reports whether c names mp as its creator. That entry is near the end, and in UTF-16.
func isReportPDF(c outputs.Content) bool {
	const creator = "/Creator (\xfe\xff\x00m\x00p\x00 \x00r\x00e\x00p\x00o\x00r\x00t)"
	tail := make([]byte, len(c.Head))
	_, err := c.ReadAt(tail, c.Size()-int64(len(tail)))
	return err == nil && bytes.Contains(tail, []byte(creator))
}

func isBundle(c outputs.Content) bool {
	archive, err := zip.NewReader(c, c.Size())
	return err == nil && slices.ContainsFunc(archive.File, func(f *zip.File) bool { return f.Name == "writeup/"+htmlFile })
}
