package paragraph

import "testing"

func TestWrap(t *testing.T) {
	for name, c := range map[string]struct {
		text, indent, want string
		width              int
	}{
		"indent":    {text: "one two three four", width: 9, indent: "  ", want: "one two\n  three\n  four"},
		"long word": {text: "a longerthannine b", width: 9, want: "a\nlongerthannine\nb"},
		"no room":   {text: "one two", width: 1, indent: "  ", want: "one\n  two"},
	} {
		t.Run(name, func(t *testing.T) {
			if got := Wrap(c.text, c.width, c.indent); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
