package trust

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

// Every test that THREATS.md cites must exist.
func TestSecurityNamesTestsThatExist(t *testing.T) {
	text, err := os.ReadFile("THREATS.md")
	if err != nil {
		t.Fatal(err)
	}
	exists := map[string]bool{}
	declared := regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	err = fs.WalkDir(os.DirFS("../.."), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (path == "build" || path == ".git" || d.Name() == "testdata") {
			return fs.SkipDir
		}
		if !strings.HasSuffix(path, "_test.go") {
			return nil
		}
		source, err := os.ReadFile("../../" + path)
		for _, m := range declared.FindAllSubmatch(source, -1) {
			exists[string(m[1])] = true
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	named := regexp.MustCompile(`Test\w+`).FindAllString(string(text), -1)
	if len(named) < 20 {
		t.Errorf("THREATS.md cites %d tests, want at least 20", len(named))
	}
	for _, n := range named {
		if !exists[n] {
			t.Errorf("THREATS.md cites %s, which does not exist", n)
		}
	}
}
