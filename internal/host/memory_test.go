package host

import "testing"

func TestMemory(t *testing.T) {
	const machine = "MemTotal: 16777216 kB\nMemFree: 1 kB\nMemAvailable: 8388608 kB\n"
	for name, c := range map[string]struct {
		files       map[string]string
		total, free uint64
	}{
		"no cgroup": {map[string]string{}, 16 << 30, 8 << 30},
		"no limit":  {map[string]string{"sys/fs/cgroup/memory.max": "max\n"}, 16 << 30, 8 << 30},
		"container": {map[string]string{
			"sys/fs/cgroup/memory.max":     "2147483648\n",
			"sys/fs/cgroup/memory.current": "1073741824\n",
		}, 2 << 30, 1 << 30},
		"limit above physical memory": {map[string]string{"sys/fs/cgroup/memory.max": "99999999999999\n"}, 16 << 30, 8 << 30},
		"host path in a container": {map[string]string{
			"proc/self/cgroup":         "0::/kubepods/pod1\n",
			"sys/fs/cgroup/memory.max": "1073741824\n",
		}, 1 << 30, 1 << 30},
		"parent cgroup": {map[string]string{
			"proc/self/cgroup":                            "0::/slurm/job_7/step_0\n",
			"sys/fs/cgroup/slurm/job_7/memory.max":        "4294967296\n",
			"sys/fs/cgroup/slurm/job_7/step_0/memory.max": "max\n",
		}, 4 << 30, 4 << 30},
		"cgroup v1": {map[string]string{
			"proc/self/cgroup": "9:memory:/job\n3:cpu,cpuacct:/\n",
			"sys/fs/cgroup/memory/job/memory.limit_in_bytes": "3221225472\n",
			"sys/fs/cgroup/memory/job/memory.usage_in_bytes": "2147483648",
		}, 3 << 30, 1 << 30},
		"usage above the limit": {map[string]string{
			"sys/fs/cgroup/memory.max":     "1073741824\n",
			"sys/fs/cgroup/memory.current": "1073745920\n",
		}, 1 << 30, 0},
	} {
		c.files["proc/meminfo"] = machine
		if total, free := fakeSystem(t, c.files).Memory(); total != c.total || free != c.free {
			t.Errorf("%s: %d bytes, %d free, want %d and %d", name, total, free, c.total, c.free)
		}
	}
	if total, free := fakeSystem(t, nil).Memory(); total != 0 || free != 0 {
		t.Errorf("without /proc: %d, %d", total, free)
	}
}

func TestOOMKills(t *testing.T) {
	const events = "low 0\nhigh 0\nmax 12\noom 3\noom_kill 2\noom_group_kill 0\n"
	for name, c := range map[string]struct {
		files map[string]string
		want  int
	}{
		"no files":  {nil, 0},
		"container": {map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.events": events, "proc/vmstat": "oom_kill 9\n"}, 2},
		"host":      {map[string]string{"proc/self/cgroup": "0::/\n", "proc/vmstat": "pgfault 1\noom_kill 9\nx 0\n"}, 9},
		"cgroup v1": {map[string]string{"proc/self/cgroup": "4:memory:/job\n0::/\n", "proc/vmstat": "oom_kill 9\n",
			"sys/fs/cgroup/memory/job/memory.oom_control": "oom_kill_disable 0\nunder_oom 0\noom_kill 4\n"}, 4},
	} {
		if got := fakeSystem(t, c.files).OOMKills(); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}
