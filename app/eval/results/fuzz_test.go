package results

import (
	"os"
	"path/filepath"
	"testing"

	"mp/run/web"
)

// A cache is ignored, or its classes are all valid indices and its images are in order.
func FuzzCache(f *testing.F) {
	const summary = `"summary":{"per_class":[{},{}]}`
	f.Add(`{` + summary + `,"cells":[[0,1,1]],"images":[{"id":0,"label":0,"predicted":1},{"id":4}]}`)
	f.Add(`{` + summary + `,"cells":[[2,0,1]],"images":[{"id":0}]}`)
	f.Add(`{` + summary + `,"images":[{"id":0,"label":-1}]}`)
	f.Add(`{` + summary + `,"images":[{"id":1},{"id":1}]}`)
	request := web.ResultsRequest{Dir: f.TempDir(), Split: "val"}
	if err := os.MkdirAll(filepath.Dir(cachePath(request)), 0o755); err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if err := os.WriteFile(cachePath(request), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		results := readCache(request)
		if results == nil {
			return
		}
		var classes []int
		for i, m := range results.Images {
			if m.ID < 0 || i > 0 && m.ID <= results.Images[i-1].ID {
				t.Errorf("image %d has the ID %d", i, m.ID)
			}
			classes = append(classes, m.Label, m.Predicted)
		}
		for _, cell := range results.Cells {
			classes = append(classes, cell[0], cell[1])
		}
		for _, c := range classes {
			if c < 0 || c >= len(results.Summary.PerClass) {
				t.Errorf("accepted class %d of %d", c, len(results.Summary.PerClass))
			}
		}
	})
}
