package quantity

import (
	"math"
	"testing"
	"time"
)

func TestFormats(t *testing.T) {
	for _, c := range []struct{ got, want string }{
		{Count(1, "class"), "1 class"}, {Count(1000, "class"), "1,000 classes"}, {Count(2, "image is", "images are"), "2 images are"},
		{FormatSize(45e6), "45.0 MB"}, {FormatMemory(0), "0 B"}, {FormatMemory(3 << 29), "1.50 GiB"},
		{FormatSeconds(0.004), "0.004s"}, {FormatSeconds(0.62), "0.62s"}, {FormatSeconds(59.5), "1m00s"},
		{FormatDuration(61 * time.Minute), "1h01m"}, {FormatDuration(50 * time.Hour), "2d02h"},
		{FormatSeconds(-1), "?"}, {FormatSeconds(math.NaN()), "?"}, {FormatSeconds(math.Inf(1)), "?"},
	} {
		if c.got != c.want {
			t.Errorf("got %q, want %q", c.got, c.want)
		}
	}
}
