package doctor

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/ops"
	"mp/ops/nvml"
)

// fakeMachine writes files below a temporary root; the keys are paths, the values contents.
func fakeMachine(t *testing.T, files map[string]string) Machine {
	t.Helper()
	root := t.TempDir()
	for name, content := range files {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	work := filepath.Join(root, "work")
	if err := os.MkdirAll(work, 0o755); err != nil {
		t.Fatal(err)
	}
	states := map[string]GPUState{
		"17": {nvml.Info{Name: "NVIDIA H100", Processes: 1}, nvml.Usage{Busy: .85, Used: 10 << 30, Total: 80 << 30}},
		"18": {nvml.Info{Name: "NVIDIA H100", Mode: nvml.Prohibited}, nvml.Usage{Busy: -1, Total: 80 << 30}},
		"19": {nvml.Info{Name: "NVIDIA H100", Mode: nvml.Exclusive, Processes: 2}, nvml.Usage{Busy: 1, Total: 80 << 30}},
		"1a": {nvml.Info{Name: "NVIDIA H100", Mode: nvml.Exclusive}, nvml.Usage{Total: 80 << 30}},
		"1b": {nvml.Info{Name: "NVIDIA H100"}, nvml.Usage{Used: 79 << 30, Total: 80 << 30}},
	}
	driver := ops.Driver{CUDA: "13.0"}
	for _, busID := range []string{"17", "18", "19", "1a", "1b", "1c"} {
		driver.GPUs = append(driver.GPUs, ops.GPU{Name: "NVIDIA H100", BusID: busID, Major: 9, Memory: 80 << 30})
	}
	state := func(busID string) (GPUState, error) {
		s, ok := states[busID]
		if !ok {
			return s, nvml.ErrNoDriver
		}
		return s, nil
	}
	queryDriver := func() (ops.Driver, error) { return driver, nil }
	load := func() error { return nil }
	return Machine{Root: root, Dir: work, QueryDriver: queryDriver, QueryGPU: state, LoadCUDA: load, LookPath: func(name string) (string, error) {
		if name == "g++" {
			return "", errors.New("not found")
		}
		return "/usr/bin/" + name, nil
	}}
}

// findingNamed returns the finding with a name, or fails the test.
func findingNamed(t *testing.T, all []Finding, name string) Finding {
	t.Helper()
	for _, f := range all {
		if f.Name == name {
			return f
		}
	}
	t.Fatalf("no finding %q in %+v", name, all)
	return Finding{}
}

// matches reports whether f has the mark and contains the found and advice texts.
func matches(f Finding, mark, found, advice string) bool {
	return f.Mark == mark && strings.Contains(f.Found, found) && strings.Contains(f.Advice, advice)
}

func TestDoctorReportsInstalledComponents(t *testing.T) {
	m := fakeMachine(t, map[string]string{
		"proc/cpuinfo": "processor : 0\nmodel name\t: Some CPU\nflags\t\t: fpu avx2 fma avx512f avx512_bf16\n",
		"proc/meminfo": "MemTotal: 16777216 kB\nMemFree: 1 kB\nMemAvailable: 8388608 kB\n",
		"work/build/site/torch/lib/libtorch_cpu.so":  "",
		"work/build/site/torch/lib/libtorch_cuda.so": "",
		"work/build/site/torch/version.py":           "__version__ = '2.11.0+cu130'\ndebug = False\n",
		"work/build/lib/libmpops.so":                 "",
		"work/build/lib/libmppixel.so":               "",
		"work/data/categories.txt":                   "/a/abbey 0\n/b/bar 1\n",
		"work/data/val.txt":                          "val/1.jpg 0\n",
		"work/data/images/val/1.jpg":                 "x",
		"work/data/val.pack":                         "no pack",
		"proc/self/maps":                             "7f00-7f01 r--p 00000000 08:01 99 /somewhere/lib/libjpeg.so.62.3.0\n",
	})
	all := m.Examine(t.Context())
	for _, c := range []struct{ name, mark, found, advice string }{
		{"processor", MarkOK, "Some CPU, ", ""},
		{"instructions", MarkOK, "avx2 fma avx512f avx512_bf16", ""},
		{"memory", MarkOK, "8.0 GiB free of 16.0 GiB", ""},
		{"NVIDIA", MarkOK, "6: NVIDIA H100", ""},
		{"driver", MarkOK, "CUDA 13.0", ""},
		{"libtorch_cuda.so", MarkOK, "libtorch_cuda.so", ""},
		{"GPU 0", MarkOK, "NVIDIA H100, compute capability 9.0, 10.0 GiB of 80.0 GiB used, utilization 85 %, 1 process", ""},
		{"GPU 1", MarkMissing, "0.0 GiB of 80.0 GiB used", "nvidia-smi -i 18 -c DEFAULT"},
		{"GPU 2", MarkNote, "utilization 100 %, 2 processes", "exclusively"},
		{"GPU 3", MarkOK, "utilization 0 %", ""},
		{"GPU 4", MarkNote, "79.0 GiB of 80.0 GiB", "--batch-size"},
		{"GPU 5", MarkNote, "80.0 GiB; utilization unknown", "libnvidia-ml.so.1"},
		{"libmpcuda.so", MarkMissing, "not found", "make cuda"},
		{"libtorch", MarkOK, "2.11.0+cu130 in ", ""},
		{"libcgotorch.so", MarkMissing, "not found", "run `make`"},
		{"libmpops.so", MarkOK, "build/lib/libmpops.so", ""},
		{"libjpeg", MarkOK, "/somewhere/lib/libjpeg.so.62.3.0, in use", ""},
		{"go", MarkOK, "/usr/bin/go", ""},
		{"g++", MarkNote, "not found", "install g++ 16"},
		{"MiniPlaces", MarkOK, "2 classes, 1 val", ""},
		{"pack", MarkMissing, "val.pack", "pack"},
	} {
		f := findingNamed(t, all, c.name)
		if !matches(f, c.mark, c.found, c.advice) || (c.advice == "") != (f.Advice == "") {
			t.Errorf("%s: got %+v, want %+v", c.name, f, c)
		}
	}
}

func TestDoctorReportsFailedCUDABuild(t *testing.T) {
	site := fakeMachine(t, map[string]string{"libmpcuda.log": "error"}).Root
	for name, c := range map[string]struct {
		driverErr error
		mark      string
	}{
		"with a GPU":    {nil, MarkMissing},
		"without a GPU": {errors.Join(ops.ErrNoGPU, &ops.DeviceError{Text: "no driver"}), MarkNote},
	} {
		t.Run(name, func(t *testing.T) {
			m := fakeMachine(t, map[string]string{"proc/self/maps": "7f00-7f01 r--p 00000000 08:01 99 " + site + "/libmpops.so\n"})
			m.QueryDriver = func() (ops.Driver, error) { return ops.Driver{}, c.driverErr }
			if f := findingNamed(t, m.checkGPU(), "libmpcuda.so"); !matches(f, c.mark, "CUDA build failed", site+"/libmpcuda.log") {
				t.Errorf("got %+v, want the mark %q and the path of the log", f, c.mark)
			}
		})
	}
}

func TestDoctorReportsMissingComponents(t *testing.T) {
	m := fakeMachine(t, map[string]string{
		"proc/meminfo":                              "MemTotal: 16777216 kB\nMemAvailable: 8388608 kB\n",
		"sys/fs/cgroup/memory.max":                  "2147483648\n",
		"sys/fs/cgroup/memory.current":              "1073741824\n",
		"work/build/site/torch/version.py":          "__version__ = '2.1.0'\n",
		"work/build/site/torch/lib/libtorch_cpu.so": "",
	})
	m.QueryDriver = func() (ops.Driver, error) {
		return ops.Driver{}, &ops.DeviceError{Text: "the driver is too old", Kind: ops.ErrNoDevice, Advice: "install 580 or newer"}
	}
	all := m.Examine(t.Context())
	for _, c := range []struct{ name, mark, found, advice string }{
		{"instructions", MarkNote, "no avx2", "slower"},
		{"memory", MarkNote, "1.0 GiB free of 2.0 GiB", "--batch-size"},
		{"driver", MarkMissing, "too old", "580 or newer"},
		{"libtorch", MarkMissing, "2.1.0", "mp needs 2.11.0"},
		{"libjpeg", MarkMissing, "not found", "apt-get install libjpeg-dev"},
		{"images", MarkOK, "--data DIR", ""},
	} {
		f := findingNamed(t, all, c.name)
		if !matches(f, c.mark, c.found, c.advice) {
			t.Errorf("%s: got %+v, want %+v", c.name, f, c)
		}
	}
}

func TestDoctorReportsCUDALoadFailure(t *testing.T) {
	m := fakeMachine(t, map[string]string{"work/build/site/torch/lib/libtorch_cuda.so": ""})
	m.LoadCUDA = func() error {
		return &ops.DeviceError{Text: "libcudnn.so.9: cannot open shared object file", Kind: ops.ErrNoDevice, Advice: "run make"}
	}
	const want = "libtorch_cuda.so does not load: libcudnn.so.9: cannot open shared object file"
	if f := findingNamed(t, m.checkGPU(), "libtorch_cuda.so"); f.Mark != MarkMissing || !strings.HasSuffix(f.Found, want) || f.Advice != "run make" {
		t.Errorf("a library that does not load: %+v", f)
	}
}

func TestDoctorWithoutGPUs(t *testing.T) {
	m := fakeMachine(t, nil)
	for _, c := range []struct {
		err  ops.DeviceError
		mark string
	}{{ops.DeviceError{Text: "no driver", Kind: ops.ErrNoGPU}, MarkOK}, {ops.DeviceError{Text: "hidden", Kind: ops.ErrNoGPU, Advice: "unset it"}, MarkNote}} {
		m.QueryDriver = func() (ops.Driver, error) { return ops.Driver{}, &c.err }
		if all := m.checkGPU(); len(all) != 1 || !matches(all[0], c.mark, c.err.Text, "") || all[0].Advice != c.err.Advice {
			t.Errorf("%+v: found %+v", c.err, all)
		}
	}
}

// --data is interpreted as in other commands, and nothing is written.
func TestDoctorDescribesDataPath(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"photos/cat/1.jpg", "photos/cat/2.jpg", "photos/dog/3.png", "loose/1.jpg", "photos.zip"} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte("x"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct{ name, mark, found, advice string }{
		{"photos", MarkOK, "photos: 2 classes, 2 train, 1 val; a folder for each class", ""},
		{"photos.zip", MarkOK, "not unpacked yet", ""},
		{"loose", MarkMissing, "loose", "neither class folders nor a label file"},
		{"nowhere", MarkMissing, "nowhere", "no folder"},
	} {
		m := Machine{DataPath: filepath.Join(dir, c.name)}
		all := m.checkData(t.Context())
		if len(all) != 1 || all[0].Name != "images" || !matches(all[0], c.mark, c.found, c.advice) {
			t.Errorf("%s: found %+v, want %+v", c.name, all, c)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 3 {
		t.Errorf("doctor left %v, %v", left, err)
	}
}

// A pip installation has its libraries outside make's output directories.
func TestFindLibraryNextToLoadedOnes(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "libmpcuda.so")
	if err := os.WriteFile(path, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	m := fakeMachine(t, map[string]string{"proc/self/maps": "7f00-7f01 r--p 00000000 08:01 99 " + dir + "/libmpops.so\n"})
	if f := m.findLibrary("libmpcuda.so", "run `make cuda`"); f.Mark != MarkOK || f.Found != path {
		t.Errorf("got %+v, want %s", f, path)
	}
}

func TestGPUBelowTheMinimumCapabilityIsMissing(t *testing.T) {
	m := Machine{QueryGPU: func(string) (GPUState, error) { return GPUState{usage: nvml.Usage{Total: 16 << 30}}, nil }}
	got := m.describeGPUs([]ops.GPU{{Name: "V100", Major: 7}, {Name: "T4", Major: 7, Minor: 5}})
	if got[0].Mark != MarkMissing || !strings.Contains(got[0].Advice, "7.5 or later") || got[1].Mark != MarkOK {
		t.Errorf("got %+v", got)
	}
}
