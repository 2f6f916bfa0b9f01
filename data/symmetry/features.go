package symmetry

import (
	"math"
	"slices"
)

const (
	size       = 32 // of a thumbnail
	colorCells = 4  // along each axis
	shapeCells = 8
	directions = 16
)

// computeFeatures describes a thumbnail by its coarse colours, and by the shape and the edges of its foreground. The last two
// depend neither on where an object is nor on its colour. All features are from 0 to about 1.
func computeFeatures(rgb []byte) []float64 {
	const cell = size / colorCells
	colors := make([]float64, 3*colorCells*colorCells)
	for i, v := range rgb {
		x, y := i/3%size, i/3/size
		colors[3*(y/cell*colorCells+x/cell)+i%3] += float64(v) / (255 * cell * cell)
	}

	foreground := findForeground(rgb)
	return slices.Concat(colors, centerShape(foreground), countEdgeDirections(foreground))
}

func mirror(rgb []byte) []byte {
	mirrored := make([]byte, len(rgb))
	for i := range size * size {
		copy(mirrored[3*i:3*i+3], rgb[3*(i+size-1-2*(i%size)):])
	}
	return mirrored
}

// findForeground returns each pixel's squared distance from the median colour, relative to the largest.
func findForeground(rgb []byte) []float64 {
	foreground := make([]float64, size*size)
	for channel := range 3 {
		var counts [256]int
		for i := range foreground {
			counts[rgb[3*i+channel]]++
		}
		median := 0
		for below := counts[0]; 2*below < len(foreground); below += counts[median] {
			median++
		}

		for i := range foreground {
			difference := float64(int(rgb[3*i+channel]) - median)
			foreground[i] += difference * difference
		}
	}

	largest := max(slices.Max(foreground), 1)
	for i := range foreground {
		foreground[i] /= largest
	}
	return foreground
}

// centerShape returns the foreground on a grid that spans two standard deviations around its centre of mass.
func centerShape(foreground []float64) []float64 {
	mass := 1e-9
	var meanX, meanY, squares float64
	for i, v := range foreground {
		x, y := float64(i%size), float64(i/size)
		mass += v
		meanX += v * x
		meanY += v * y
		squares += v * (x*x + y*y)
	}
	meanX /= mass
	meanY /= mass
	deviation := math.Sqrt(max(squares/mass-meanX*meanX-meanY*meanY, 2) / 2)
	cell := 4 * deviation / shapeCells

	shape := make([]float64, shapeCells*shapeCells)
	for i, v := range foreground {
		column := int(math.Floor((float64(i%size)-meanX)/cell)) + shapeCells/2
		row := int(math.Floor((float64(i/size)-meanY)/cell)) + shapeCells/2
		if min(column, row) >= 0 && max(column, row) < shapeCells {
			shape[row*shapeCells+column] += v / (cell * cell)
		}
	}
	return shape
}

// countEdgeDirections returns the fraction of the foreground's gradient that points in each direction, relative to a quarter.
func countEdgeDirections(foreground []float64) []float64 {
	counts := make([]float64, directions)
	total := 1e-9
	for y := 1; y < size-1; y++ {
		for x := 1; x < size-1; x++ {
			dx := foreground[y*size+x+1] - foreground[y*size+x-1]
			dy := foreground[(y+1)*size+x] - foreground[(y-1)*size+x]
			length := math.Sqrt(dx*dx + dy*dy)
			if length < 0.1 { // texture and noise
				continue
			}
			direction := int(math.Round(math.Atan2(dy, dx) / (2 * math.Pi) * directions))
			counts[(direction+directions)%directions] += length
			total += length
		}
	}

	for i := range counts {
		counts[i] *= 4 / total
	}
	return counts
}
