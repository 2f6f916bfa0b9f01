package metrics

import (
	"fmt"
	"math"
)

// EpochTable returns a header row and a row for each epoch, for CSV export. Unknown values are
// empty.
func EpochTable(epochs []Epoch, validations []Validation, isUnsupervised bool) [][]string {
	rows := [][]string{{
		"epoch", "train_loss", "train_top1", "train_top5", "train_seconds", "images_per_second",
		"val_loss", "val_top1", "val_top5", "robust_top1",
	}}

	cell := func(v float64) string {
		if math.IsNaN(v) {
			return ""
		}
		return fmt.Sprintf("%.6g", v)
	}

	accuracy := cell
	if isUnsupervised {
		accuracy = func(float64) string { return "" }
	}

	rowIndex := map[int]int{}
	row := func(epoch int) []string {
		if rowIndex[epoch] == 0 {
			rowIndex[epoch] = len(rows)
			rows = append(rows, append([]string{fmt.Sprint(epoch)}, make([]string, len(rows[0])-1)...))
		}
		return rows[rowIndex[epoch]]
	}

	for _, e := range epochs {
		c := row(e.Epoch)
		c[1] = cell(float64(e.Loss))
		c[2] = accuracy(e.Top1)
		c[3] = accuracy(e.Top5)
		c[4] = cell(e.Seconds)
		c[5] = cell(e.ImagesPerSecond)
	}
	for _, v := range validations {
		c := row(v.Epoch)
		c[6] = cell(float64(v.Loss))
		c[7] = accuracy(v.Top1)
		c[8] = accuracy(v.Top5)
		if v.Robust != nil { // accuracy under attack, on the held-out images
			c[9] = cell(v.Robust.Top1)
		}
	}
	return rows
}
