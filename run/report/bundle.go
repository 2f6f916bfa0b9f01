package report

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"mp/internal/rundir"
)

// Bundle is a zip archive for submitting the course assignment, with code/, writeup/ and results/. It excludes
// data, logs and models.
type Bundle struct {
	Code     fs.FS // optional source tree; data, run and build directories are skipped
	Document *Document
	Runs     []*Run
	Created  time.Time // modification time of all files

	// Skipped, if not nil, is called for each source file, or folder with source files, that is left out of code/.
	Skipped func(name, reason string)
}

// sourceSuffixes returns the file name suffixes of source files.
func sourceSuffixes() []string {
	return []string{".go", ".mod", ".sum", ".c", ".cc", ".h", ".cu", ".cuh", ".mk", ".proto", ".py", ".ipynb", ".cpp", ".sh", ".md",
		".yaml", ".yml", ".html", ".css", ".js", ".svg", ".txt", ".json", ".service",
		".hpp", ".pyx", ".m", ".R", ".jl", ".rs", ".java", ".ts", ".tex", ".toml", ".cfg", ".ini", ".cmake", ".sbatch",
		"Makefile", "Dockerfile", "LICENSE", ".gitignore", ".dockerignore"}
}

// excludedDirs returns the names of directories that are skipped at any depth.
func excludedDirs() []string {
	return []string{"build", "runs", "images", "objects", "miniplaces", "report", "checkpoints", "venv", "node_modules"}
}

// maxSourceBytes is the size above which a file counts as data.
const maxSourceBytes = 1 << 20

// Write writes the bundle as a zip file. All names in it are relative.
func (b Bundle) Write(w io.Writer) error {
	z := &zipWriter{zip: zip.NewWriter(w), modTime: b.Created}
	for _, write := range []func(*zipWriter) error{b.writeCode, b.writeReport, b.writeResults, (*zipWriter).close} {
		if err := write(z); err != nil {
			return fmt.Errorf("write bundle: %w", err)
		}
	}
	return nil
}

type zipWriter struct {
	zip     *zip.Writer
	modTime time.Time
}

func (z *zipWriter) close() error { return z.zip.Close() }

func (z *zipWriter) add(name string, content []byte) error {
	f, err := z.zip.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Deflate, Modified: z.modTime})
	if err == nil {
		_, err = f.Write(content)
	}
	return err
}

// writeCode adds the source files.
func (b Bundle) writeCode(z *zipWriter) error {
	if b.Code == nil {
		return nil
	}
	return walkSources(b.Code, b.Skipped, func(name string) error {
		content, err := fs.ReadFile(b.Code, name)
		if err != nil {
			return err
		}
		return z.add("code/"+name, content)
	})
}

// HasSource reports whether folder contains any file for code/.
func HasSource(folder fs.FS) bool { return hasSourceExcept(folder) }

// hasSourceExcept is HasSource without the files that have one of the extensions.
func hasSourceExcept(folder fs.FS, extensions ...string) bool {
	found := errors.New("found")
	err := walkSources(folder, nil, func(name string) error {
		if slices.Contains(extensions, path.Ext(name)) {
			return nil
		}
		return found
	})
	return errors.Is(err, found)
}

// walkSources calls use for each source file. For a file that is too large or not regular, and for a folder
// of source files that is excluded by its name, it calls skipped instead, if that is not nil.
func walkSources(folder fs.FS, skipped func(name, reason string), use func(name string) error) error {
	return fs.WalkDir(folder, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		base := path.Base(name)
		if d.IsDir() {
			if name == "." || !isExcludedDir(folder, name) {
				return nil
			}
			if skipped != nil && mayHaveUserCode(folder, name) {
				skipped(name, "folders of this name usually contain data or build output; rename it if it has your code")
			}
			return fs.SkipDir
		}

		info, err := d.Info()
		if err != nil || !isSource(base, name) || isWrittenReport(folder, name) {
			return err
		}

		reason := "it is not a regular file"
		if d.Type().IsRegular() {
			if info.Size() <= maxSourceBytes {
				return use(name)
			}
			reason = "it is larger than 1 MiB"
		}
		if skipped != nil {
			skipped(name, reason)
		}
		return nil
	})
}

// isExcludedDir reports whether dir is hidden, or holds data, runs or build output.
func isExcludedDir(folder fs.FS, dir string) bool {
	base := path.Base(dir)
	if strings.HasPrefix(base, ".") && base != ".ci" {
		return true
	}
	// The Go package named report is source, unlike a run's directory of that name.
	isPackage := base == "report" && hasGoFiles(folder, dir)
	isRun := rundir.HasTrainedIn(folder, dir) && !strings.Contains(dir, "testdata")
	isExcludedName := slices.Contains(excludedDirs(), base) && !isPackage
	return isExcludedName || isRun
}

// mayHaveUserCode reports whether an excluded folder has programs that may be the user's.
func mayHaveUserCode(folder fs.FS, dir string) bool {
	base := path.Base(dir)
	if !slices.Contains(excludedDirs(), base) || base == "venv" || base == "node_modules" {
		return false
	}

	inner, err := fs.Sub(folder, dir)
	if err != nil {
		return false
	}
	return hasSourceExcept(inner, ".txt", ".json", ".yaml", ".svg", ".html", ".md") // these also occur among data and results
}

// isSource reports whether the file with the given base name and path belongs in code/.
func isSource(base, name string) bool {
	if base == "run" && path.Base(path.Dir(name)) == ".ci" {
		return true
	}
	if list := []string{"train.txt", "val.txt", "test.txt", "categories.txt"}; slices.Contains(list, base) && path.Dir(name) == "." {
		return false // dataset index files
	}
	return slices.ContainsFunc(sourceSuffixes(), func(end string) bool { return strings.HasSuffix(base, end) })
}

// isWrittenReport reports whether name is the page of an --out, which may contain local paths.
func isWrittenReport(folder fs.FS, name string) bool {
	if path.Base(name) != "report.html" {
		return false
	}
	_, err := fs.Stat(folder, path.Join(path.Dir(name), "report.pdf"))
	return err == nil
}

func hasGoFiles(f fs.FS, dir string) bool {
	entries, _ := fs.ReadDir(f, dir) // the walk that calls this reports an unreadable directory
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return path.Ext(e.Name()) == ".go" })
}

// writeReport adds the report as PDF and HTML.
func (b Bundle) writeReport(z *zipWriter) error {
	for _, form := range []struct {
		name  string
		write func(io.Writer) error
	}{{"writeup/report.pdf", b.Document.PDF}, {"writeup/report.html", b.Document.HTML}} {
		var content bytes.Buffer
		if err := form.write(&content); err != nil {
			return err
		}
		if err := z.add(form.name, content.Bytes()); err != nil {
			return err
		}
	}
	return nil
}

// writeResults adds each run's tables and plots.
func (b Bundle) writeResults(z *zipWriter) error {
	for _, r := range b.Runs {
		files, err := r.resultFiles()
		if err != nil {
			return fmt.Errorf("results of %s: %w", r.Name, err)
		}
		for _, name := range slices.Sorted(maps.Keys(files)) {
			if err := z.add("results/"+sanitizeFileName(r.Name)+"/"+name, files[name]); err != nil {
				return err
			}
		}
	}
	return nil
}

// sanitizeFileName makes a run's name safe as a path element.
func sanitizeFileName(name string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || strings.ContainsRune(`/\:`, r) {
			return '-'
		}
		return r
	}, strings.TrimLeft(name, "."))
}
