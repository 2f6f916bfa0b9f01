package attribution

import (
	"fmt"
	"os"
	"regexp"
	"slices"

	"mp/internal/outputs"
	"mp/run/result"
)

// nameSheet returns the file name of sheet i, counted from 0.
func nameSheet(i int) string { return fmt.Sprintf("sheet-%03d.png", i+1) }

// listParts returns the files in Config.Out, for this many sheets.
func listParts(sheets int) outputs.Parts {
	parts := outputs.Parts{result.ExplainFile: outputs.JSON("the result of mp explain", "images", "sheets")}
	for i := range sheets {
		parts[nameSheet(i)] = outputs.Picture()
	}
	return parts
}

var sheetName = regexp.MustCompile(`^sheet-(\d{3}|[1-9]\d{3,})\.png$`)

// listEarlierParts returns the files that an earlier call may have written to dir.
func listEarlierParts(dir string) outputs.Parts {
	parts := listParts(0)
	entries, _ := os.ReadDir(dir) // it may not exist yet
	for _, entry := range entries {
		if sheetName.MatchString(entry.Name()) {
			parts[entry.Name()] = outputs.Picture()
		}
	}
	return parts
}

// mapsKind is the kind of Config.Maps. Unlike a file of adversarial images, it has no clean copy of them.
func mapsKind() outputs.Kind {
	return outputs.Tensors("a file of attributions", func(names []string) bool {
		return slices.Contains(names, "images") && slices.Contains(names, "labels") && !slices.Contains(names, "clean")
	})
}
