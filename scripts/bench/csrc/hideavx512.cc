// A library for LD_PRELOAD that hides AVX-512 and AMX from its process, because onnxruntime has no setting for that.
// Linux turns each CPUID instruction into a signal, and the handler emulates it. The process exits if the processor cannot do so.
#include <asm/prctl.h>
#include <cpuid.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <csignal>
#include <cstring>

namespace {

bool allow_cpuid(bool allowed) { return syscall(SYS_arch_prctl, ARCH_SET_CPUID, static_cast<long>(allowed)) == 0; }

void emulate_cpuid(int, siginfo_t *, void *context) {
  constexpr unsigned char kOpcode[] = {0x0f, 0xa2};
  constexpr unsigned kExtendedFeatures = 7, kAmxTile = 1U << 24;
  greg_t *const registers = static_cast<ucontext_t *>(context)->uc_mcontext.gregs;
  // NOLINTNEXTLINE(performance-no-int-to-ptr): the register holds an address
  if (std::memcmp(reinterpret_cast<const void *>(registers[REG_RIP]), kOpcode, sizeof kOpcode) != 0) {
    std::signal(SIGSEGV, SIG_DFL);  // a real fault, which now occurs again
    return;
  }
  const auto leaf = static_cast<unsigned>(registers[REG_RAX]), subleaf = static_cast<unsigned>(registers[REG_RCX]);
  unsigned a = 0, b = 0, c = 0, d = 0;
  allow_cpuid(true);
  __cpuid_count(leaf, subleaf, a, b, c, d);
  allow_cpuid(false);
  if (leaf == kExtendedFeatures && subleaf == 0) {
    b &= ~(bit_AVX512F | bit_AVX512DQ | bit_AVX512CD | bit_AVX512BW | bit_AVX512VL);
    d &= ~kAmxTile;
  }
  registers[REG_RAX] = a, registers[REG_RBX] = b, registers[REG_RCX] = c, registers[REG_RDX] = d;
  registers[REG_RIP] += sizeof kOpcode;
}

[[gnu::constructor]] void install_handler() {
  struct sigaction action {};
  action.sa_sigaction = emulate_cpuid, action.sa_flags = SA_SIGINFO;
  if (sigaction(SIGSEGV, &action, nullptr) != 0 || !allow_cpuid(false)) _exit(1);
}

}  // namespace
