package pixel

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"mp/test/testenv"
)

// Every variant of a format has Pillow's pixels, or is refused by the name of its feature. A damaged
// copy yields pixels or ErrData.
func TestVariantsMatchPillowOrAreRefusedByName(t *testing.T) {
	dir := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), testenv.PeersPython(t), "testdata/variants.py", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) < 900 {
		t.Fatalf("got %d files, %v, want more", len(entries), err)
	}
	blue, r := Conversion{Composite: true, Background: [3]byte{0, 0, 255}}, rand.New(rand.NewPCG(1, 2))
	for _, e := range entries {
		ext := filepath.Ext(e.Name())
		if ext != ".rgb" && ext != ".refused" {
			continue
		}
		name := strings.TrimSuffix(e.Name(), ext)
		want, _ := os.ReadFile(filepath.Join(dir, e.Name()))
		file, _ := os.ReadFile(filepath.Join(dir, name))
		switch m, err := blue.Decode(file); {
		case ext == ".refused" && (!errors.Is(err, ErrData) || !strings.Contains(err.Error(), string(want))):
			t.Errorf("%s: error %v, want ErrData with %q", name, err, want)
		case ext == ".rgb" && (err != nil || !bytes.Equal(m.Pix, want)):
			t.Errorf("%s: got error %v, or pixels that differ from Pillow's", name, err)
		}
		for range 10 {
			// Headers are at the start of a file, and a TIFF's directory is at its end.
			damaged, offset := bytes.Clone(file), r.IntN(min(len(file), 160))
			damaged[[]int{offset / 2, len(file) - 1 - offset}[r.IntN(2)]] = byte(r.Uint32())
			if m, err := blue.Decode(damaged); err != nil && !errors.Is(err, ErrData) || len(m.Pix) != 3*m.W*m.H {
				t.Errorf("%s, damaged: got %d bytes for %d x %d, %v", name, len(m.Pix), m.W, m.H, err)
			}
		}
	}
}
