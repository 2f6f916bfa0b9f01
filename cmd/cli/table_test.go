package cli

import (
	"strings"
	"testing"

	"mp/internal/paragraph"
)

func TestTableWithMultilineCells(t *testing.T) {
	var b strings.Builder
	rows := [][]string{
		{"a", paragraph.Wrap("one two three four", 9, ""), "7"},
		{"bb", paragraph.Wrap("longerthannine and", 9, ""), "10"},
	}
	if err := WriteTable(&b, []string{"", "what", ">n"}, rows); err != nil {
		t.Fatal(err)
	}
	want := `
    what             n
a   one two          7
    three
    four
bb  longerthannine  10
    and
`
	if got := "\n" + b.String(); got != want {
		t.Errorf("got%s\nwant%s", got, want)
	}
}
