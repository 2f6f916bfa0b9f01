package host

import (
	"path/filepath"
	"strconv"
	"strings"
)

// Memory returns the total and free memory of this process in bytes: that of the machine, or a
// lower cgroup limit set by a container or batch system. Both are 0 if unknown.
func (s System) Memory() (total, free uint64) {
	total, free = parseMemInfo(readTrimmed(string(s), "proc/meminfo"))
	for _, dir := range s.cgroupDirs("memory") {
		limit, isLimited := readByteCount(dir, "memory.max", "memory.limit_in_bytes") // cgroup v2, v1
		if !isLimited || limit >= total {
			continue
		}
		used, _ := readByteCount(dir, "memory.current", "memory.usage_in_bytes")
		total = limit
		free = min(free, limit-min(used, limit))
	}
	return total, free
}

// parseMemInfo returns the total and available bytes in the text of /proc/meminfo.
func parseMemInfo(text string) (total, free uint64) {
	for line := range strings.Lines(text) {
		f := strings.Fields(line)
		if len(f) < 2 {
			continue
		}
		kib, err := strconv.ParseUint(f[1], 10, 64)
		if err != nil {
			continue
		}
		switch f[0] {
		case "MemTotal:":
			total = kib << 10
		case "MemAvailable:":
			free = kib << 10
		}
	}
	return total, free
}

// readByteCount returns the number in the first of the files that contains one.
func readByteCount(dir string, files ...string) (uint64, bool) {
	for _, file := range files {
		if n, err := strconv.ParseUint(readTrimmed(dir, file), 10, 64); err == nil {
			return n, true
		}
	}
	return 0, false
}

// OOMKills returns the number of OOM kills so far in this process's cgroup or, without one, on the
// machine.
func (s System) OOMKills() int {
	for _, dir := range s.cgroupDirs("memory") {
		for _, file := range []string{"memory.events", "memory.oom_control"} { // cgroup v2, v1
			if n, ok := parseOOMKills(readTrimmed(dir, file)); ok {
				return n
			}
		}
	}
	n, _ := parseOOMKills(readTrimmed(filepath.Join(string(s), "proc"), "vmstat"))
	return n
}

// parseOOMKills returns N from the line "oom_kill N".
func parseOOMKills(text string) (int, bool) {
	for line := range strings.Lines(text) {
		if value, ok := strings.CutPrefix(line, "oom_kill "); ok {
			n, err := strconv.Atoi(strings.TrimSpace(value))
			return n, err == nil
		}
	}
	return 0, false
}
