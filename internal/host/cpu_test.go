package host

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

// fakeSystem returns a System with the given files.
func fakeSystem(t *testing.T, files map[string]string) System {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return System(root)
}

func TestCoresRespectsQuota(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(64))
	for name, c := range map[string]struct {
		files map[string]string
		want  int
	}{
		"no cgroups":       {nil, 64},
		"no quota":         {map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "max 100000\n"}, 64},
		"container":        {map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "100000 100000\n"}, 1},
		"fractional quota": {map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "50000 100000\n"}, 1},
		"parent cgroup": {map[string]string{
			"proc/self/cgroup":                 "0::/slice/unit\n",
			"sys/fs/cgroup/slice/cpu.max":      "350000 100000\n",
			"sys/fs/cgroup/slice/unit/cpu.max": "800000 100000\n",
		}, 3},
		"cgroup v1": {map[string]string{
			"proc/self/cgroup":                    "7:memory:/m\n4:cpu,cpuacct:/docker/ab\n0::/\n",
			"sys/fs/cgroup/cpu/cpu.cfs_quota_us":  "200000\n",
			"sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000\n",
		}, 2},
		"cgroup v1 without a quota": {map[string]string{
			"proc/self/cgroup":                    "4:cpu:/\n",
			"sys/fs/cgroup/cpu/cpu.cfs_quota_us":  "-1\n",
			"sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000\n",
		}, 64},
	} {
		if got := fakeSystem(t, c.files).Cores(); got != c.want {
			t.Errorf("%s: %d cores, want %d", name, got, c.want)
		}
	}
	runtime.GOMAXPROCS(2)
	if got := fakeSystem(t, map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "800000 100000\n"}).Cores(); got != 2 {
		t.Errorf("quota above the CPU count: %d cores, want 2", got)
	}
}

func TestMachineCores(t *testing.T) {
	for online, want := range map[string]int{"0\n": 1, "0-3,6\n": 5, "0-127\n": 128, "": 0, "x\n": 0} {
		if got := fakeSystem(t, map[string]string{"sys/devices/system/cpu/online": online}).MachineCores(); got != want {
			t.Errorf("%q: %d cores, want %d", online, got, want)
		}
	}
}
