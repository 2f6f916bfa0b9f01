package job

// Processor is a kind of device: what decides how fast a job trains, and by which ways. docs/benchmarks.md has figures for each.
type Processor string

// The kinds.
const (
	GPU        Processor = "GPU"
	OldGPU     Processor = "GPU without bfloat16"
	PlainCPU   Processor = "without AVX2"
	AVX2       Processor = "AVX2"
	AVX2AMD    Processor = "AVX2, AMD"
	AVX512     Processor = "AVX-512"
	AVX512BF16 Processor = "AVX-512 and bfloat16, AMD"
	AMX        Processor = "AMX"
)

// MixedArithmetic is the arithmetic that a run of `mp submit --mixed-devices` records.
const MixedArithmetic = "GPUs of any type (--mixed-devices)"

// IsGPU says whether the kind is of GPUs.
func (p Processor) IsGPU() bool { return p == GPU || p == OldGPU }

// HasBF16 says whether every network trains faster in bfloat16.
func (p Processor) HasBF16() bool { return p == GPU || p == AMX || p == AVX512BF16 }

// Suit completes what our recipe's jobs leave open and a device decides: precision and layout. They are part of the result's last
// bits. It says why, for people.
func (p Processor) Suit(s *Spec, said Spec) (why string) {
	if s.Recipe == RecipeCourse {
		return ""
	}
	switch {
	case said.Precision != "":
	case p.HasBF16(), p == AVX2AMD && FindModel(s.Model).FastBF16:
		s.Precision = BF16
		return "; using bf16, which is faster here than --precision fp32"
	case p == OldGPU:
		s.Precision = FP16
		return "; using fp16 with loss scaling, which is faster here than --precision fp32"
	}
	if p == AVX2AMD && FindModel(s.Model).SlowChannelsLast && s.Precision == FP32 && !said.ChannelsLast {
		s.ChannelsLast = false
		return "; using --channels-last=false, which is faster here"
	}
	return ""
}
