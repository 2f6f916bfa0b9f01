package textfile

import (
	"strings"
	"testing"
)

func TestDecode(t *testing.T) {
	const want = "a é 猫\nb 😀\n"
	little, big := "", ""
	for _, unit := range []string{"\x61\x00", "\x20\x00", "\xe9\x00", "\x20\x00", "\x2b\x73", "\x0d\x00", "\x0a\x00",
		"\x62\x00", "\x20\x00", "\x3d\xd8", "\x00\xde", "\x0a\x00"} {
		little += unit
		big += unit[1:] + unit[:1]
	}
	for name, text := range map[string]string{
		"UTF-8": want, "with a BOM": "\xef\xbb\xbf" + want,
		"Windows": strings.ReplaceAll(want, "\n", "\r\n"), "old Mac": strings.ReplaceAll(want, "\n", "\r"),
		"UTF-16 little": "\xff\xfe" + little, "UTF-16 big": "\xfe\xff" + big,
	} {
		if got, err := Decode([]byte(text)); err != nil || got != want {
			t.Errorf("%s: got %q, %v, want %q", name, got, err, want)
		}
	}
}

func TestDecodeRejectsOtherEncodings(t *testing.T) {
	for name, c := range map[string]struct{ content, text, err string }{
		"Windows-1252":         {"a\r\nb caf\xe9 1\r\nc", "a\nb caf\ufffd 1\nc", `line 2 is not UTF-8: save the file as UTF-8, which is "CSV UTF-8"`},
		"GBK, old Mac":         {"a\rb\r\xb9\xb7", "a\nb\n\ufffd", "line 3 "},
		"after a BOM":          {"\ufeffcaf\xe9 1", "caf\ufffd 1", "line 1 "},
		"UTF-16 without a BOM": {"a\x00b\x00\n\x00", "", "line 1 "},
		"truncated UTF-16":     {"\xff\xfea\x00b", "", "truncated"},
		"binary":               {"\x89PNG\r\n\x00\x00", "", "line 1 "},
	} {
		t.Run(name, func(t *testing.T) {
			text, err := Decode([]byte(c.content))
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("got error %v, want %s", err, c.err)
			}
			if text != c.text {
				t.Errorf("got text %q, want %q", text, c.text)
			}
		})
	}
}
