package gpucheck

import (
	"slices"

	"mp/ops"
)

const (
	// sumGrowth bounds the error of a sum in any order, in roundings. It grows like the square root of the number of terms
	// (Higham and Mary, 2019), so this allows for a million terms, or for the transforms of Winograd's convolution.
	sumGrowth = 1 << 10
	// roundingsPerOperation allows for a kernel that rounds its operands, an intermediate result and its output.
	roundingsPerOperation = 4
	// A difference is gross from this multiple of the tolerance, but not below minGross, which would hardly affect a job.
	grossFactor = 3
	minGross    = 0.01
)

// limits are the relative errors that an operation's number formats allow.
type limits struct {
	unit      float64 // of one rounding in the coarsest format, or of a sum
	sumUnit   float64 // of a sum alone
	tolerance float64 // a larger difference is a warning
	gross     float64 // a larger difference stops the job

	smallestNormal float64   // of the narrowest range; a GPU may flush smaller numbers to zero
	referenceDType ops.DType // in which the CPU first computes the operation
}

// deriveLimits returns the limits of an operation on tensors of the given dtypes.
func deriveLimits(dtypes []ops.DType, tf32 bool) limits {
	l := limits{referenceDType: ops.Float32}
	if slices.Contains(dtypes, ops.Float64) {
		l.referenceDType = ops.Float64
	}
	l.sumUnit = sumGrowth * ops.FormatOf(l.referenceDType).Roundoff
	l.unit = l.sumUnit
	for _, d := range dtypes {
		if !isFloat(d) {
			continue
		}
		format := ops.FormatOf(d)
		l.smallestNormal = max(l.smallestNormal, format.Underflow/format.Roundoff)
		l.unit = max(l.unit, format.Roundoff)
		if d == ops.Float32 {
			l.unit = max(l.unit, sumGrowth*format.Roundoff)
		}
		if d == ops.Float32 && tf32 {
			l.unit = max(l.unit, ops.FormatTF32().Roundoff)
		}
	}
	l.tolerance = roundingsPerOperation * l.unit
	l.gross = max(grossFactor*l.tolerance, minGross)
	return l
}
