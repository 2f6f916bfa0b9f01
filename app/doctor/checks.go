package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mp/app/launch"
	"mp/data"
	"mp/data/archive"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/internal/glob"
	"mp/internal/host"
	"mp/ops/pixel"
)

// Free memory and disk space in bytes below which `mp doctor` advises the user. A pack of all of
// MiniPlaces takes 4.9 GB.
const (
	lowMemory    = 4 << 30
	lowDiskSpace = 8 << 30
)

// downloadAdvice repairs the libtorch of a pip installation without changing the user's torch.
const downloadAdvice = "with a pip installation, delete ~/.cache/mp-trainer to download it again"

// readFile returns the contents of a file below m.Root, or "" if it is unreadable.
func (m Machine) readFile(path string) string {
	text, _ := os.ReadFile(filepath.Join(m.Root, path))
	return string(text)
}

// checkMachine checks the CPU, memory and disk.
func (m Machine) checkMachine() []Finding {
	model, flags := host.ParseCPUInfo(m.readFile("proc/cpuinfo"))
	cores := fmt.Sprintf("%d cores", runtime.NumCPU())
	if usable := host.Local.Cores(); usable < runtime.NumCPU() {
		cores += fmt.Sprintf(", %d usable", usable)
	}
	all := []Finding{{Name: "processor", Mark: MarkOK, Found: model + ", " + cores}}

	var fast []string
	for _, f := range []string{"avx2", "fma", "avx512f", "avx512_bf16", "amx_tile", "amx_bf16"} {
		if slices.Contains(flags, f) {
			fast = append(fast, f)
		}
	}
	features := Finding{Name: "instructions", Mark: MarkOK, Found: strings.Join(fast, " ")}
	switch {
	case !slices.Contains(flags, "avx2"):
		features.Mark = MarkNote
		features.Found = strings.TrimSpace(features.Found + " no avx2")
		features.Advice = "expect training on this processor to be several times slower than on one with avx2"
	case !slices.Contains(flags, "avx512_bf16") && !slices.Contains(flags, "amx_bf16"):
		features.Found += "; no bf16 instructions, so libtorch emulates bf16 with avx2"
	}
	all = append(all, features)

	total, free := host.System(m.Root).Memory()
	found := Finding{Name: "memory", Mark: MarkOK, Found: fmt.Sprintf("%s free of %s", formatGiB(free), formatGiB(total))}
	if free < lowMemory {
		found.Mark = MarkNote
		found.Advice = "training may need more: lower --batch-size, and see `mp train DATA --dry-run` for the estimate"
	}
	all = append(all, found)

	var fs unix.Statfs_t
	disk := Finding{Name: "disk", Mark: MarkNote, Found: "unknown"}
	if err := unix.Statfs(m.Dir, &fs); err == nil {
		space := fs.Bavail * uint64(fs.Bsize)
		disk = Finding{Name: "disk", Mark: MarkOK, Found: fmt.Sprintf("%s free in %s", formatGiB(space), m.Dir)}
		if space < lowDiskSpace {
			disk.Mark = MarkNote
			disk.Advice = "100,000 packed images of 128 px take 4.9 GB: free up space, or store them elsewhere"
		}
	}
	return append(all, disk)
}

// findLibrary looks for a shared library among those that are loaded, and then in libraryDirs.
func (m Machine) findLibrary(file, advice string) Finding {
	if path := m.loadedPath(file); path != "" {
		return Finding{Name: file, Mark: MarkOK, Found: path + ", in use"}
	}
	for _, folder := range m.libraryDirs() {
		if path := filepath.Join(folder, file); isRegular(path) {
			return Finding{Name: file, Mark: MarkOK, Found: path}
		}
	}
	return Finding{Name: file, Mark: MarkMissing, Found: "not found", Advice: advice}
}

// loadedPath returns the path of any version of a library that this process has loaded, or "".
func (m Machine) loadedPath(file string) string {
	for line := range strings.Lines(m.readFile("proc/self/maps")) {
		if f := strings.Fields(line); len(f) == 6 && strings.HasPrefix(filepath.Base(f[5]), file) {
			return f[5]
		}
	}
	return ""
}

// libraryDirs returns the directories to search: those of the loaded libtorch and mp libraries,
// LIBTORCH, and make's output directories.
func (m Machine) libraryDirs() []string {
	var folders []string
	for _, file := range []string{"libtorch_cpu.so", "libmpops.so"} {
		if path := m.loadedPath(file); path != "" {
			folders = append(folders, filepath.Dir(path))
		}
	}
	if m.TorchDir != "" {
		folders = append(folders, filepath.Join(m.TorchDir, "lib"))
	}
	for _, base := range []string{m.ProgramDir, m.Dir} {
		if base != "" {
			folders = append(folders, filepath.Join(base, "build/lib"), filepath.Join(base, "build/site/torch/lib"))
		}
	}
	return folders
}

// checkLibraries checks libtorch, mp's native libraries and libjpeg.
func (m Machine) checkLibraries() []Finding {
	torch := m.findLibrary("libtorch_cpu.so", "run `make` to download it; "+downloadAdvice+
		"; or select an installed torch "+host.TorchVersion+" with LIBTORCH=DIR")
	torch.Name = "libtorch"
	if torch.Mark == MarkOK {
		path := cmp.Or(m.loadedPath("libtorch_cpu.so"), torch.Found)
		version := torchVersionIn(filepath.Dir(filepath.Dir(path)))
		torch.Found = strings.TrimSpace(version + " in " + torch.Found)
		switch {
		case version == "":
			torch.Found = "unknown version " + torch.Found
			torch.Mark = MarkNote
			torch.Advice = "mp is tested with " + host.TorchVersion
		case version != host.TorchVersion && !strings.HasPrefix(version, host.TorchVersion+"+"):
			torch.Mark = MarkMissing
			torch.Advice = "mp needs " + host.TorchVersion + ": run `make`"
		}
	}

	all := []Finding{torch}
	for _, file := range []string{"libcgotorch.so", "libmpops.so", "libmppixel.so"} {
		all = append(all, m.findLibrary(file, "run `make`"))
	}

	jpeg := m.findLibrary("libjpeg", "")
	if jpeg.Mark == MarkMissing {
		for _, pattern := range []string{"usr/lib/*/libjpeg.so*", "usr/lib/libjpeg.so*", "usr/lib64/libjpeg.so*", "usr/local/lib/libjpeg.so*"} {
			if found, _ := glob.In(m.Root, pattern); len(found) > 0 {
				jpeg.Mark = MarkOK
				jpeg.Found = found[0]
				break
			}
		}
	}
	jpeg.Name = "libjpeg"
	if jpeg.Mark == MarkMissing {
		jpeg.Advice = "apt-get install libjpeg-dev"
	}
	return append(all, jpeg, describeHuffmanDecoder(pixel.QueryHuffmanDecoder()))
}

func describeHuffmanDecoder(isActive bool, reason string) Finding {
	const name = "fast Huffman"
	if isActive {
		return Finding{Name: name, Mark: MarkOK, Found: "active: " + reason}
	}
	return Finding{
		Name: name, Mark: MarkNote, Found: "inactive: " + reason,
		Advice: "crops of JPEG photos are slower, with the same pixels; see `mp help install`",
	}
}

// torchVersionIn returns the version of the torch package in dir, or "" if it is unknown.
func torchVersionIn(dir string) string {
	text, _ := os.ReadFile(filepath.Join(dir, "version.py"))
	for line := range strings.Lines(string(text)) {
		if version, ok := strings.CutPrefix(line, "__version__ = "); ok {
			return strings.Trim(strings.TrimSpace(version), `'"`)
		}
	}
	return ""
}

// checkTools checks the build tools. A built mp does not need them.
func (m Machine) checkTools() []Finding {
	var all []Finding
	for _, t := range []struct{ program, advice string }{
		{"go", "install Go 1.27 from https://go.dev/dl"},
		{"g++", "install g++ 16, as in docs/install.md"},
		{"python3", "apt-get install python3 python3-pip (needed only to download libtorch)"},
		{"make", "apt-get install make"},
	} {
		f := Finding{Name: t.program, Mark: MarkOK}
		var err error
		if f.Found, err = m.LookPath(t.program); err != nil {
			f.Mark = MarkNote
			f.Found = "not found"
			f.Advice = "to rebuild mp, " + t.advice
		}
		all = append(all, f)
	}
	return all
}

// checkData checks the dataset given by --data, or else MiniPlaces and packs in the default
// locations. It is not an error if there is none.
func (m Machine) checkData(ctx context.Context) []Finding {
	if m.DataPath != "" {
		return checkDataPath(ctx, m.DataPath)
	}
	dirs := []string{m.Dir, filepath.Join(m.Dir, "data"), filepath.Join(m.Dir, "data/miniplaces"), filepath.Join(m.Dir, "miniplaces"),
		filepath.Join(m.Dir, "../data"), filepath.Join(m.Dir, "../miniplaces")}
	if m.Home != "" {
		dirs = append(dirs, filepath.Join(m.Home, "miniplaces"), filepath.Join(m.Home, "data/miniplaces"))
	}

	var all []Finding
	for _, dir := range dirs {
		if root, err := layout.OpenMiniPlaces(dir); err == nil {
			all = append(all, describeRoot("MiniPlaces", root))
		}
		all = append(all, describePacks(dir)...)
	}
	if len(all) == 0 {
		all = []Finding{{Name: "images", Mark: MarkOK, Found: "not checked; --data DIR checks a dataset"}}
	}
	return all
}

// checkDataPath describes a directory, archive or pack as the other commands interpret it.
func checkDataPath(ctx context.Context, path string) []Finding {
	if pack.IsPack(path) {
		return []Finding{describePack(path)}
	}
	var packs []Finding
	for _, folder := range launch.PackFolders(path) {
		packs = append(packs, describePacks(folder)...)
	}
	root, err := layout.Open(ctx, path, reading.Options{ReadOnly: true})
	switch {
	case err == nil:
		return append([]Finding{describeRoot("images", root)}, packs...)
	case errors.Is(err, archive.ErrNotUnpacked):
		return []Finding{{Name: "images", Mark: MarkOK, Found: err.Error()}}
	case len(packs) > 0: // packs are usable without the original images
		return packs
	}
	return []Finding{{Name: "images", Mark: MarkMissing, Found: path, Advice: err.Error()}}
}

// describeRoot reports the classes, split sizes and directory layout of root, an opened dataset.
func describeRoot(name string, root *layout.Root) Finding {
	f := Finding{Name: name, Mark: MarkOK, Found: root.Dir()}
	counts := []string{fmt.Sprintf("%d classes", len(root.Classes()))}
	for _, split := range root.Splits() {
		entries, err := root.Entries(split)
		switch {
		case err == nil:
			counts = append(counts, fmt.Sprintf("%d %s", len(entries), split))
		case f.Mark == MarkOK:
			f.Mark = MarkMissing
			f.Advice = err.Error()
		}
	}
	f.Found += ": " + strings.Join(counts, ", ") + "; " + root.Layout()
	return f
}

// describePacks describes every pack in a directory.
func describePacks(folder string) []Finding {
	var all []Finding
	for _, split := range []data.Split{data.Train, data.Val, data.Test} {
		for _, path := range pack.List(folder, split) {
			all = append(all, describePack(path))
		}
	}
	return all
}

// describePack summarizes a pack without reading its images.
func describePack(path string) Finding {
	f := Finding{Name: "pack", Mark: MarkOK, Found: path}
	p, err := pack.Open(path)
	if err != nil {
		f.Mark = MarkMissing
		f.Advice = err.Error()
		return f
	}
	defer p.Close()
	f.Found += fmt.Sprintf(": %d classes, %d %s, image size %d", len(p.Classes()), p.Len(), p.Split(), p.ImageSize())
	return f
}

func isRegular(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

func formatGiB(n uint64) string { return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30)) }
