package attribution

import (
	"fmt"
	"path/filepath"
	"slices"

	"mp/app/eval"
	"mp/internal/fspath"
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

// listEarlierParts returns the files that an earlier call may have written to dir.
func listEarlierParts(dir string) outputs.Parts {
	sheets := len(eval.ReadEarlierResult[struct{ Sheets []string }](filepath.Join(dir, result.ExplainFile)).Sheets)
	for fspath.Exists(filepath.Join(dir, nameSheet(sheets))) { // of an interrupted call
		sheets++
	}
	return listParts(sheets)
}

// mapsKind is the kind of Config.Maps. Unlike a file of adversarial images, it has no clean copy of them.
func mapsKind() outputs.Kind {
	return outputs.Tensors("a file of attributions", func(names []string) bool {
		return slices.Contains(names, "images") && slices.Contains(names, "labels") && !slices.Contains(names, "clean")
	})
}
