package shell

import (
	"os/exec"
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
