package network

import (
	"mp/ops"
	"mp/run/job"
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
