package lists

import "testing"

func TestChooseVaried(t *testing.T) {
	for _, c := range []struct {
		items string
		n     int
		want  string
	}{
		{"aaaaaabbbc", 3, "abc"},
		{"aaaaaabbbc", 5, "aabbc"},
		{"aabbccddeeff", 3, "ace"},
		{"ba", 5, "ba"},
		{"ab", 0, ""},
	} {
		if got := string(ChooseVaried([]byte(c.items), c.n, func(b byte) byte { return b })); got != c.want {
			t.Errorf("%d of %s: got %q, want %q", c.n, c.items, got, c.want)
		}
	}
}
