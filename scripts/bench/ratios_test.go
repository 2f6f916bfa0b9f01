package bench

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestRatiosAreSummarizedCheckedAndResumed(t *testing.T) {
	dir := t.TempDir()
	python := filepath.Join(dir, "python")
	// The stub of family.py reports a network's name as its ratio.
	const stub = `#!/bin/sh
ratio=$(echo "$2" | sed 's/.*"network": "\([^"]*\)".*/\1/')
case $2 in *'"compile": []'*) eager=true ;; *) eager=false ;; esac
case $ratio in
broken) exit 3 ;;
refused) echo '{"task": "training", "failures": ["ValueError: no such operator"]}'; exit ;;
7) echo '{"task": "training", "eager_only": true, "peer": "stub", "ratio": 7, "failures": ["torch.compile failed: why"]}'; exit ;;
esac
echo '{"task": "training", "eager_only": '$eager', "peer": "stub", "ratio": '"$ratio}"`
	if err := os.WriteFile(python, []byte(stub), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct { // in order, since they share the cache
		name, args, want string
		fails            bool
	}{
		{"met", "1 4 --check --jobs 2", "| **geometric mean** | 2.00 |\n| **minimum** | 1.00 |\n| target | 1.5, met |", false},
		{"low mean", "1 2", "1.5, missed", false},
		{"low minimum", "0.9 9 --check", "1.5, missed", true},
		{"failure", "broken 3", "| 3 | 3.00 |\n| **geometric mean** |  |", true},
		{"exit status of a failure", "broken 3 --resume", "- broken training: family.py exited with status 3", true},
		{"cause of a failed task", "refused --resume", "- refused training: ValueError: no such operator", true},
		{"cause of a failed peer", "7 --resume", "- 7 training: torch.compile failed: why", false},
		{"resumed", "3 --resume --python false", "| 3 | 3.00 |", false},
		{"eager only", "5 --resume --compile", "| 5 | 5.00 (eager) |", false},
		{"compiled later", "5 --resume", "| 5 | 5.00 |", false},
		{"other settings", "3 --resume --batch-size 2", "leave --resume out", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			args := []string{"-B", "ratios.py", "--python", python, "--cache", dir, "--cpu-time", "--tasks", "training", "--networks"}
			out, err := exec.CommandContext(t.Context(), "python3", append(args, strings.Fields(c.args)...)...).CombinedOutput()
			if (err != nil) != c.fails {
				t.Errorf("got error %v, want a failure: %t", err, c.fails)
			}
			if !strings.Contains(string(out), c.want) {
				t.Errorf("got %s, want %q", out, c.want)
			}
		})
	}
}
