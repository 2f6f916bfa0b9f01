package chart

import (
	"fmt"
	"math"
)

// Matrix is a square of counts: rows are what is true, columns what is said. Each row is shaded by its own sum, right answers
// in one colour and mistakes in another.
type Matrix struct {
	Names []string
	Cells []Cell // those that are not zero
}

// Cell is a count in a Matrix.
type Cell struct{ Row, Column, Count int }

// Measures of a Matrix.
const (
	matrixSide  = 560.
	matrixNames = 78.
	shades      = 12
	maxLabels   = 200 // more would overlap
	maxGrid     = 280 // rows that can be told apart; more classes share one
)

// Size is fixed.
func (Matrix) Size() (float64, float64) {
	return matrixNames + matrixSide + 2, matrixNames + matrixSide + 2
}

// Alt says how much is right.
func (m Matrix) Alt() string {
	right, all := 0, 0
	for _, c := range m.Cells {
		if all += c.Count; c.Row == c.Column {
			right += c.Count
		}
	}
	return fmt.Sprintf("Confusion matrix of %d classes, with true classes as rows and predicted classes as columns: %d of %d on the diagonal.", len(m.Names), right, all)
}

// Draw draws the matrix.
func (m Matrix) Draw(pen Pen) error {
	n := len(m.Names)
	if n == 0 {
		return ErrEmpty
	}
	letters, err := newLetters()
	if err != nil {
		return err
	}
	grid := min(n, maxGrid)
	cell := matrixSide / float64(grid)
	sums, counts := make([]int, grid), make([][2]int, grid*grid) // right and wrong
	for _, c := range m.Cells {
		i, j := c.Row*grid/n, c.Column*grid/n
		if sums[i] += c.Count; c.Row == c.Column {
			counts[i*grid+j][0] += c.Count
		} else {
			counts[i*grid+j][1] += c.Count
		}
	}
	var shaded [2][shades + 1][][]Point
	for at, both := range counts {
		for ink, c := range both {
			if c > 0 {
				shade := int(math.Ceil(shades * math.Sqrt(float64(c)/float64(sums[at/grid])))) // the root keeps single mistakes in sight
				shaded[ink][shade] = append(shaded[ink][shade], box(matrixNames+float64(at%grid)*cell, matrixNames+float64(at/grid)*cell, cell, cell))
			}
		}
	}
	for s := 1; s <= shades; s++ {
		for ink, outlines := range [2][][]Point{shaded[0][s], shaded[1][s]} {
			if len(outlines) > 0 {
				pen.Fill(outlines, Series(ink), float64(s)/shades)
			}
		}
	}
	label := Lettering{Ink: InkMuted, Size: min(max(cell*.86, 3), textSize), Anchor: End}
	for i := 0; i < n; i += (n + maxLabels - 1) / maxLabels {
		middle := matrixNames + (float64(i)+.5)*matrixSide/float64(n) + label.Size*.34
		text := letters.cut(m.Names[i], label, matrixNames-6)
		pen.Text(Point{matrixNames - 3, middle}, text, label)
		up := label
		up.Anchor, up.Turned = Begin, true
		pen.Text(Point{middle, matrixNames - 3}, text, up)
	}
	corner := matrixNames + matrixSide
	pen.Line([]Point{{matrixNames, matrixNames}, {corner, matrixNames}, {corner, corner}, {matrixNames, corner}, {matrixNames, matrixNames}}, Stroke{Ink: InkMuted, Width: .6})
	caption := Lettering{Ink: InkText, Size: 9}
	pen.Text(Point{0, 14}, "true class (rows)", caption)
	pen.Text(Point{0, 26}, "predicted class (columns)", caption)
	return nil
}
