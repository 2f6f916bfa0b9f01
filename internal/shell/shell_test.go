package shell

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestQuoteRoundTripsThroughBash(t *testing.T) {
	for _, word := range []string{"", "runs/a-1.2", "my photos", `it's "new"`, "$HOME `id` $(id)", `a\b`, "*?[a]~#!{a,b}", "a;b|c&d>e", "größe 猫",
		"two\nlines\t1", "\x1b[31m'red\\", "\u202egpj", "caf\xe9"} {
		quoted := Quote(word)
		got, err := exec.Command("bash", "-c", "printf '[%s]' "+quoted).Output()
		if err != nil || string(got) != "["+word+"]" || strings.ContainsFunc(quoted, isUnprintable) {
			t.Errorf("%q is quoted as %q, which bash reads as %q, %v", word, quoted, got, err)
		}
	}
	for path, want := range map[string]string{"runs/a-1": "runs/a-1", "-a": "./-a", "--a b": "'./--a b'"} {
		if got := QuotePath(path); got != want {
			t.Errorf("Path(%q) = %s, want %s", path, got, want)
		}
	}
}

func TestCommandQuotesValues(t *testing.T) {
	var flags Flags
	flags.Add("name", "it's")
	flags.Add("mirror", false)
	for _, c := range [][2]string{
		{Command("mp attack {} --eps {} --seed {}", "-my run", "8/255", -1), "mp attack './-my run' --eps 8/255 --seed -1"},
		{Command("mp train {} {...}", "{}", flags), `mp train '{}' --name 'it'\''s' --mirror=false`},
		{Command("mp report {...} {...} --out DIR", []string{"a b", "-c"}, Flags{}), "mp report 'a b' ./-c --out DIR"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %s, want %s", c[0], c[1])
		}
	}
}

func TestWrappedCommandsKeepTheirWords(t *testing.T) {
	words := []string{"short", strings.Repeat("long/", 12), "it's a 'long' name with  spaces", "größe\n猫 and a\\b after it", "end"}
	script := "# a comment that is longer than one line\n" + Command("printf '[%s]' {...}", words)
	for width := 16; width < 40; width++ {
		fits := func(line string) bool { return len(line) <= width }
		var lines []string
		for line := range strings.SplitSeq(script, "\n") {
			lines = append(lines, Wrap(line, fits)...)
		}
		if i := slices.IndexFunc(lines, func(line string) bool { return !fits(line) }); i >= 0 {
			t.Errorf("%q exceeds %d columns", lines[i], width)
		}
		got, _ := exec.Command("bash", "-c", strings.Join(lines, "\n")).CombinedOutput()
		if want := "[" + strings.Join(words, "][") + "]"; string(got) != want {
			t.Errorf("bash reads %q as %q, want %q", lines, got, want)
		}
	}
}
