package progressbar

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestLayout(t *testing.T) {
	download := Bar{
		Title: "download timm/resnet18.a1_in1k/model.safetensors", Done: 12, Total: 45,
		Details: []string{"12/45 MiB", "10s left", "3 MiB/s"},
	}
	for _, c := range []struct {
		name    string
		bar     Bar
		columns int
		want    string
	}{
		{"long title", download, 80, "download ti...model.safetensors  26% [==>        ] 12/45 MiB, 10s left, 3 MiB/s"},
		{"narrow terminal", download, 40, "down...etensors  26% [=>  ] 12/45 MiB"},
		{"no room for a gauge", download, 16, "d...rs  26%"},
		{"short title", Bar{Title: "train", Done: 1, Total: 2, Details: []string{"1/2"}}, 40, "train  50% [======>     ] 1/2"},
		{"unknown total", Bar{Title: "unpack", Done: 3, Details: []string{"3 MiB"}}, 80, "unpack 3 MiB"},
		{"more than the total", Bar{Title: "train", Done: 3, Total: 2}, 40, "train 100% [============]"},
		{"control characters", Bar{Title: "a\nb", Details: []string{"\x1b[2J"}}, 80, `a\nb \x1b[2J`},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := c.bar.format(c.columns); got != c.want {
				t.Errorf("got  %q\nwant %q", got, c.want)
			}
		})
	}
}

func TestBarFitsEveryWidth(t *testing.T) {
	// The columns of the characters that do not take one, on a terminal that draws each separately.
	widths := map[rune]int{'猫': 2, 'Ａ': 2, '👩': 2, '🔬': 2, '\u0301': 0, '\u200d': 0}
	for _, symbol := range []string{"a", "猫", "Ａa", "e\u0301", "👩\u200d🔬", "\t", "\xff"} {
		t.Run(symbol, func(t *testing.T) {
			for columns := 1; columns <= 100; columns++ {
				for _, length := range []int{0, 5, 60} {
					text := strings.Repeat(symbol, length)
					line := Bar{Title: text, Done: 1 << 61, Total: 1 << 62, Details: []string{"1/2", text, text}}.format(columns)

					used := utf8.RuneCountInString(line)
					for r, width := range widths {
						used += strings.Count(line, string(r)) * (width - 1)
					}
					if used >= columns {
						t.Fatalf("%q takes %d of %d columns, want the last one free", line, used, columns)
					}
					if columns >= 10 && !strings.Contains(line, "50%") {
						t.Fatalf("%q in %d columns lacks the percentage", line, columns)
					}
				}
			}
		})
	}
}
