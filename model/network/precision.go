package network

import (
	"mp/internal/job"
	"mp/ops"
)

// DType returns the dtype of a network's activations for a job's precision.
func DType(precision string) ops.DType {
	switch precision {
	case job.BF16:
		return ops.BFloat16
	case job.FP16:
		return ops.Float16
	}
	return ops.Float32
}
