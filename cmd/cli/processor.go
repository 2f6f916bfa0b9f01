package cli

import (
	"os"
	"slices"
	"strings"

	"github.com/klauspost/cpuid/v2"

	"mp/job"
	"mp/ops"
)

// ThisProcessor is the kind of this machine's CPU, within the limit that oneDNN is put under. It never measures, so that what a job
// leaves open is always the same on one machine.
func ThisProcessor() job.Processor {
	c := &cpuid.CPU
	amd := c.IsVendor(cpuid.AMD)
	limit := strings.ToUpper(os.Getenv("ONEDNN_MAX_CPU_ISA"))
	older := strings.HasPrefix(limit, "SSE") || strings.HasPrefix(limit, "AVX2") || limit == "AVX"
	switch {
	case c.Supports(cpuid.AMXBF16) && !older:
		return job.AMX
	case c.Supports(cpuid.AVX512BF16) && amd && !older: // Intel's own of these make products hardly faster, and the rest slower
		return job.AVX512BF16
	case c.Supports(cpuid.AVX512F, cpuid.AVX512BW, cpuid.AVX512DQ, cpuid.AVX512VL) && !older:
		return job.AVX512
	case c.Supports(cpuid.AVX2, cpuid.FMA3) && amd:
		return job.AVX2AMD
	case c.Supports(cpuid.AVX2, cpuid.FMA3):
		return job.AVX2
	}
	return job.PlainCPU
}

// The arithmetics of x86 CPUs, as ops.Device names them.
const (
	avx512Arithmetic = "a CPU with AVX512"
	avx2Arithmetic   = "a CPU with AVX2"
	PlainArithmetic  = "a CPU with DEFAULT"
)

// Arithmetics lists a CPU's own arithmetic, then the older ones that InstructionLimits can give it.
func Arithmetics(own string) []string {
	all := []string{avx512Arithmetic, avx2Arithmetic, PlainArithmetic}
	if i := slices.Index(all, own); i >= 0 {
		return all[i:]
	}
	return []string{own}
}

// InstructionLimits are the environment variables that hold this machine's CPU to the arithmetic of an older one.
func InstructionLimits(arithmetic string) []string {
	switch p := ThisProcessor(); {
	case arithmetic == avx2Arithmetic && p != job.AVX2 && p != job.AVX2AMD: // those are no newer: some have more than AVX2 for bfloat16, which the run used
		return []string{"ATEN_CPU_CAPABILITY=avx2", "ONEDNN_MAX_CPU_ISA=AVX2", "MKL_ENABLE_INSTRUCTIONS=AVX2"}
	case arithmetic == PlainArithmetic:
		return []string{"ATEN_CPU_CAPABILITY=default", "ONEDNN_MAX_CPU_ISA=SSE41", "MKL_ENABLE_INSTRUCTIONS=SSE4_2"}
	}
	return nil
}

// GPUOf is the kind of the first GPU, or GPU where there is none. Before the eighth generation bfloat16 is emulated.
func GPUOf(d ops.Driver) job.Processor {
	if len(d.GPUs) > 0 && d.GPUs[0].Major < 8 {
		return job.OldGPU
	}
	return job.GPU
}
