package scripts

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// listMakeTargets returns the targets of the Makefile and of the files that it includes.
func listMakeTargets(t *testing.T) []string {
	t.Helper()
	included, err := filepath.Glob("../*/*.mk")
	if err != nil {
		t.Fatal(err)
	}
	rule := regexp.MustCompile(`(?m)^([a-z][a-z0-9 -]*):[^=]`)
	var targets []string
	for _, file := range append(included, "../Makefile") {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range rule.FindAllStringSubmatch(string(text), -1) {
			targets = append(targets, strings.Fields(match[1])...)
		}
	}
	return targets
}

// CI calls no *-check target by name, so each must be in the nightly list or have a reason here.
func TestEveryCheckIsScheduled(t *testing.T) {
	exempt := map[string]string{
		"docs-check":    "slow-tests runs the same tests",
		"gpu-check":     "it needs a GPU",
		"recipes-check": "slow-tests runs the same tests",
		"web-check":     "CI's integration stage runs the same tests",
	}
	list, err := exec.CommandContext(t.Context(), "ci/nightly.sh", "--list").Output()
	if err != nil {
		t.Fatal(err)
	}
	nightly := strings.Fields(string(list))
	targets := listMakeTargets(t)

	for _, target := range targets {
		isCovered := slices.Contains(nightly, target) || exempt[target] != ""
		if strings.HasSuffix(target, "-check") && !isCovered {
			t.Errorf("nothing runs make %s: add it to scripts/ci/nightly.sh, or exempt it here with a reason", target)
		}
	}
	for _, target := range nightly {
		if !slices.Contains(targets, target) {
			t.Errorf("the nightly list has %s, which is not a target", target)
		}
	}
	for target := range exempt {
		if !slices.Contains(targets, target) || slices.Contains(nightly, target) {
			t.Errorf("the exemption of %s is obsolete", target)
		}
	}
}
