package cli

import (
	"os"
	"slices"
	"strings"

	"github.com/klauspost/cpuid/v2"

	"mp/ops"
	"mp/run/job"
)

// DetectCPU classifies this machine's CPU by instruction set, taking ONEDNN_MAX_CPU_ISA into
// account. A job.Processor is a class of devices with the same fastest precision.
// DetectCPU runs no benchmark, so that the default precision is always the same on one machine.
func DetectCPU() job.Processor {
	c := &cpuid.CPU
	amd := c.IsVendor(cpuid.AMD)
	limit := strings.ToUpper(os.Getenv("ONEDNN_MAX_CPU_ISA"))
	noAVX512 := strings.HasPrefix(limit, "SSE") || strings.HasPrefix(limit, "AVX2") || limit == "AVX"
	switch {
	case c.Supports(cpuid.AMXBF16) && !noAVX512:
		return job.AMX
	// on Intel, AVX512-BF16 barely speeds up matrix products and slows down the rest
	case c.Supports(cpuid.AVX512BF16) && amd && !noAVX512:
		return job.AVX512BF16
	case c.Supports(cpuid.AVX512F, cpuid.AVX512BW, cpuid.AVX512DQ, cpuid.AVX512VL) && !noAVX512:
		return job.AVX512
	case c.Supports(cpuid.AVX2, cpuid.FMA3):
		return job.AVX2
	}
	return job.PlainCPU
}

// The arithmetics of x86 CPUs, as ops.Device names them. DEFAULT is PyTorch's name for a CPU
// without AVX2.
const (
	avx512Arithmetic = "a CPU with AVX512"
	avx2Arithmetic   = "a CPU with AVX2"
	PlainArithmetic  = "a CPU with DEFAULT"
)

// Arithmetics returns a CPU's native arithmetic, followed by the older ones that InstructionLimits
// can restrict it to.
func Arithmetics(native string) []string {
	all := []string{avx512Arithmetic, avx2Arithmetic, PlainArithmetic}
	if i := slices.Index(all, native); i >= 0 {
		return all[i:]
	}
	return []string{native}
}

// InstructionLimits returns the environment variables that restrict this machine's CPU to an older
// arithmetic, or nil if none are needed.
func InstructionLimits(arithmetic string) []string {
	switch p := DetectCPU(); {
	// A CPU whose best instruction set is AVX2 stays unrestricted: some have bfloat16 extensions,
	// which a limit would disable.
	case arithmetic == avx2Arithmetic && p != job.AVX2:
		return []string{"ATEN_CPU_CAPABILITY=avx2", "ONEDNN_MAX_CPU_ISA=AVX2", "MKL_ENABLE_INSTRUCTIONS=AVX2"}
	case arithmetic == PlainArithmetic:
		return []string{"ATEN_CPU_CAPABILITY=default", "ONEDNN_MAX_CPU_ISA=SSE41", "MKL_ENABLE_INSTRUCTIONS=SSE4_2"}
	}
	return nil
}

// ClassifyGPU returns job.OldGPU below compute capability 8, where bfloat16 is
// emulated, and otherwise job.GPU.
func ClassifyGPU(g ops.GPU) job.Processor {
	if g.Major < 8 {
		return job.OldGPU
	}
	return job.GPU
}
