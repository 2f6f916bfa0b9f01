// The instruction set for which every custom CPU kernel is selected.
//
// The rule is that of at::get_cpu_capability, which names a run's arithmetic. It is repeated here because libmppixel does not
// link libtorch. Include this file before any #pragma GCC target, since it must run on every processor.
#pragma once

#include <algorithm>
#include <cstdint>
#include <cstdlib>
#include <string_view>

namespace mp {

// Each includes the previous ones. kAvx2 includes FMA, and kAvx512 the extensions VL, BW and DQ.
enum class InstructionSet : uint8_t { kBaseline, kAvx2, kAvx512 };

inline InstructionSet detect_instruction_set() {
#ifdef __x86_64__
  if (__builtin_cpu_supports("avx2") && __builtin_cpu_supports("fma")) {
    const bool has_avx512 = __builtin_cpu_supports("avx512vl") && __builtin_cpu_supports("avx512bw") && __builtin_cpu_supports("avx512dq");
    return has_avx512 ? InstructionSet::kAvx512 : InstructionSet::kAvx2;
  }
#endif
  return InstructionSet::kBaseline;
}

// ATEN_CPU_CAPABILITY lets a newer processor compute as an older one does. Unknown values set no limit.
inline InstructionSet read_instruction_limit() {
  const char *const value = std::getenv("ATEN_CPU_CAPABILITY");  // NOLINT(concurrency-mt-unsafe): read once, as libtorch does
  const std::string_view limit = value == nullptr ? "" : value;
  if (limit == "default") {
    return InstructionSet::kBaseline;
  }
  return limit == "avx2" ? InstructionSet::kAvx2 : InstructionSet::kAvx512;
}

// Is fixed at the first call.
inline InstructionSet instruction_set() {
  static const InstructionSet selected = std::min(detect_instruction_set(), read_instruction_limit());
  return selected;
}

inline bool may_use_avx2() { return instruction_set() >= InstructionSet::kAvx2; }
inline bool may_use_avx512() { return instruction_set() >= InstructionSet::kAvx512; }

}  // namespace mp
