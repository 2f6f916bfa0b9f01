package job

// Processor is a class of devices with the same fastest precision.
// scripts/bench/RESULTS.md has figures for some.
type Processor string

// Values of Processor.
const (
	GPU        Processor = "GPU" // with bfloat16
	OldGPU     Processor = "GPU without bfloat16"
	PlainCPU   Processor = "without AVX2" // this and the following are CPUs, by instruction set and vendor
	AVX2       Processor = "AVX2"
	AVX512     Processor = "AVX-512"
	AVX512BF16 Processor = "AVX-512 and bfloat16, AMD"
	AMX        Processor = "AMX"
)

// MixedArithmetic is the arithmetic that a run of `mp submit --mixed-devices` stores in place of
// one GPU model's.
const MixedArithmetic = "GPUs of any type (--mixed-devices)"

// IsGPU reports whether p is a class of GPUs.
func (p Processor) IsGPU() bool { return p == GPU || p == OldGPU }

// HasBF16 reports whether all models train faster in bfloat16 on p.
func (p Processor) HasBF16() bool { return p == GPU || p == AMX || p == AVX512BF16 }

// ApplyDefaults sets the precision of s to the one that is fastest on p, unless it is set in explicit or the recipe
// is course. It returns a clause that explains the choice, or "".
func (p Processor) ApplyDefaults(s *Spec, explicit Spec) (reason string) {
	switch {
	case s.Recipe == RecipeCourse, explicit.Precision != "":
		return ""
	case p.HasBF16():
		s.Precision = BF16
		return "; using bf16, which is faster here than --precision fp32"
	case p == OldGPU && s.AdvAhead:
		return "; using " + s.Precision + ", because --adv-ahead cannot use fp16, which is faster here"
	case p == OldGPU:
		s.Precision = FP16
		return "; using fp16 with loss scaling, which is faster here than --precision fp32"
	}
	return ""
}
