// Functions compiled twice, for processors with AVX2 and for all others.
#pragma once

#include <cstdlib>
#include <cstring>

#define MP_INLINE [[gnu::always_inline]] inline

namespace mp {

// Whether this process may use AVX2. ATEN_CPU_CAPABILITY=default keeps our loops from it as it does the library's, so that a newer
// processor can test what an older one runs.
inline bool may_use_avx2() {
#if defined(__x86_64__)
  static const bool yes = [] {
    const char *limit = std::getenv("ATEN_CPU_CAPABILITY");
    return __builtin_cpu_supports("avx2") && !(limit && std::strcmp(limit, "default") == 0);
  }();
  return yes;
#else
  return false;
#endif
}

// Calls f, which must be MP_INLINE, as this processor takes least time for it. It is never inlined: one call is for many elements.
template <auto f>
struct Clones;
template <class... A, void (*f)(A...)>
struct Clones<f> {
  void operator()(A... a) const { may_use_avx2() ? wide(a...) : narrow(a...); }

#if defined(__x86_64__)
  [[gnu::noinline, gnu::target("avx2")]] static void wide(A... a) { f(a...); }
#else
  static void wide(A... a) { f(a...); }
#endif
  [[gnu::noinline]] static void narrow(A... a) { f(a...); }
};

}  // namespace mp
