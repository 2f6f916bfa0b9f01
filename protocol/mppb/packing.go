package mppb

import "encoding/json"

// PackOptions returns the options of a job spec that determine the content of its packs, as JSON for
// Need.packing, with which a worker prepares the packs of an upcoming job. It returns nil if the spec
// is invalid.
func PackOptions(spec []byte) []byte {
	var all map[string]json.RawMessage
	if json.Unmarshal(spec, &all) != nil {
		return nil
	}
	kept := map[string]json.RawMessage{}
	for _, key := range []string{
		"image-size", "store-size", "store", "fit", "background", "pixel-range", "orientation", "skip-bad", "val-split",
		"val-data", "labels", "label-column", "image-column", "split-column", "group-column",
		"split-values", "filter", "ignore", "reading-revisions",
	} {
		if value, ok := all[key]; ok {
			kept[key] = value
		}
	}
	packing, _ := json.Marshal(kept) // cannot fail: the values were just parsed
	return packing
}
